//! Tests `quorate bench --across`, which mixes cross-group transactions into the load on real
//! nodes, and `quorate bench reads`, which mixes in the worst reads.

use std::path::Path;

use crate::shell::Shell;

#[test]
fn every_chain_of_a_mixed_load_is_proved_whole() {
    let line = "bench --groups 4 --across 300 --batch 3  --accounts 50 \
                --reserve-transfers 0 --preallocate 0";
    let report = Shell::new(Path::new(".")).measure(line, &["/claim/accepted", "/across/verified"]);
    assert_eq!(report["passed"], true, "{report}");
    let across = &report["across"];

    assert_eq!(
        (&across["halves"], &across["in_doubt"]),
        (&0.into(), &0.into())
    );
    assert!(report["correctness"]["verified"].as_u64() > across["verified"].as_u64());
}

#[test]
fn the_worst_reads_run_beside_payments_and_get_their_results() {
    let line = "bench reads --transfers 9000 --accounts 300 --batch 1 --rate 100 --replicas 1 --duration 1s --warmup 0s";
    let report = Shell::new(Path::new(".")).json(line);
    let counts = ["alone", "beside_reads"].map(|part| report[part]["count"].as_u64());
    assert_eq!((counts, &report["elections"]), ([Some(100); 2], &0.into()));
    let queries = report["queries"].as_array().expect("a list");
    assert!(queries.iter().any(|one| one["answered"].as_u64() > Some(0)));
    assert!(queries.iter().all(|one| one["refused"] == 0), "{report}");
}
