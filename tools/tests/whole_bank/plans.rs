//! Tests `quorate plan` for a new bank and for a running one.

use serde_json::json;

use super::*;

const SITES: [(&str, f64, f64); 8] = [
    ("Frankfurt", 50.1, 8.7),
    ("Offenbach", 50.1, 8.8),
    ("Berlin", 52.5, 13.4),
    ("Munich", 48.1, 11.6),
    ("Mannheim", 49.5, 8.5),
    ("Boston", 42.4, -71.1),
    ("Albany", 42.7, -73.8),
    ("Dallas", 32.8, -96.8),
];

fn plan_of(words: &[&str]) -> (Option<i32>, Value) {
    let (code, text) = run(&[&["plan", "--output=json"], words].concat());
    (code, serde_json::from_str(&text).expect("a document"))
}

#[test]
fn a_new_bank_is_planned_and_a_region_that_cannot_survive_is_named() {
    let (code, plan) = plan_of(&["--world", "--regions=all", "--deciders=3"]);
    let clusters = plan["clusters"].as_array().expect("a list");
    assert_eq!(
        (code, clusters.len(), plan["pairs"].as_array().map(Vec::len)),
        (Some(3), 23, Some(400))
    );
    for cluster in clusters {
        let stops = cluster["planned"]["commit_after_loss_ms"].is_null();
        assert_eq!(cluster["obstacle"].is_string(), stops, "{cluster}");
        assert!(
            stops || cluster["name"] != "sg",
            "all its sites are in one city"
        );
        assert!(!stops || cluster["decides"] == false);
    }
    let (code, text) = run(&["plan", "--world", "bank20x5"]);
    assert!(code == Some(2) && text.contains("--regions all"), "{text}");
    let (code, text) = run(&["plan", "--world", "--regions=de,xx"]);
    assert_eq!(code, Some(2), "{text}");
    assert_contains!(text, "no site in the country \"xx\"");
}

#[test]
#[ignore = "slow"]
fn a_plan_is_run_by_the_benchmark() {
    let folder = crate::world::distances();
    let (world, file) = (
        format!("--world={}/small", folder.path().display()),
        folder.path().join("plan.json"),
    );
    let sizes = [
        "--replicas=1",
        "--decision-nodes=1",
        "--survive=nothing",
        "--deciders-survive=nothing",
    ];
    let (code, plan) =
        plan_of(&[&[&world, "--regions=ea,we", "--deciders=2"], &sizes[..]].concat());
    assert_eq!(code, Some(0), "{plan}");
    // Each region's decision cluster is at the region's own site. The prediction includes five commits: three in the
    // payer's region, one in the payee's region and one in the decision cluster.
    assert_eq!(
        plan["pairs"][1],
        json!({ "from": "ea", "to": "we", "predicted_ms": 30.0 })
    );
    std::fs::write(&file, plan.to_string()).expect("writable");
    let flags = ["--duration=2s", "--rate=40", "--abroad=50", "--output=json"];
    let (code, text) = run(&[
        &[
            "bench",
            "world",
            &world,
            &format!("--plan={}", file.display()),
        ],
        &flags[..],
    ]
    .concat());
    let report: Value = serde_json::from_str(&text).expect("a document");
    assert_eq!(
        (code, report["predictions"].as_array().map(Vec::len)),
        (Some(0), Some(4)),
        "{text}"
    );
}

#[test]
fn a_running_bank_is_planned_within_its_map() {
    let mut bank = Bank::open(
        Plan {
            nodes: 3,
            ..Plan::SMALL
        },
        &[("de", 49), ("us", 1)],
        &[],
    );
    let sections = SITES.map(|(name, north, east)| {
        format!("[[site]]\nname = '{name}'\ncoordinates = [{north}, {east}]\n")
    });
    let map = (bank.map())
        .replace(
            "cluster = 49\n",
            "cluster = 49\nsites = ['Frankfurt', 'Offenbach', 'Berlin', 'Munich']\n",
        )
        .replace(
            "cluster = 1\n",
            "cluster = 1\nsites = ['Boston', 'Albany', 'Dallas']\n",
        );
    let file = bank.path(MAP);
    bank.write(MAP, &(map + &sections.concat()));
    for (flags, (site, ..)) in bank.regions[DE].more_flags.iter_mut().zip(SITES) {
        *flags = format!("--location={site}");
    }
    bank.regions[US].more_flags[0] = "--location=Dallas".into();
    [DE, US].into_iter().for_each(|at| bank.start(at, MAP));
    // A region is shown at its first site until its node reports a different site.
    until("the region is shown at Dallas", || {
        until_healthy(&bank)["regions"][US]["coordinates"] == json!([32.8, -96.8])
    });
    let (code, text) = run(&["plan", &address_of(&bank, DE)]);
    assert_eq!(code, Some(2), "{text}");
    assert_contains!(text, "region us may use 1 sites");

    let (code, plan) = plan_of(&[&address_of(&bank, DE), &format!("--map={}", file.display())]);
    let commands = |at: usize| {
        plan["clusters"][at]["commands"][0]
            .as_str()
            .unwrap_or_default()
    };
    // Frankfurt and Offenbach fail together, and the map of regions does not permit the site Mannheim.
    assert!(
        plan["clusters"][DE]["now"]["commit_after_loss_ms"].is_null(),
        "{plan}"
    );
    assert!(
        commands(DE).contains("--add 4=MUNICH:4000 --remove "),
        "{plan}"
    );
    assert!(
        commands(US)
            .starts_with("quorate cluster members --cluster 1 --addresses DALLAS:4000 --add 2="),
        "{plan}"
    );
    assert!(
        code == Some(0) && plan["abroad_now"].is_object() && plan["not_measured"][0].is_array()
    );
}
