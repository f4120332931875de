//! Tests that measured and modelled maps of round-trip times work, that wrong delays are detected, and
//! that parse errors name their line.

use std::fs;
use std::path::PathBuf;

use sim::atlas::{AtlasError, topology};
use sim::run;
use sim::verdict::Broken;

use crate::seeds::{check, options};

#[test]
fn the_built_in_maps_carry_a_run() {
    for name in ["bank20x5", "bank100"] {
        let map = topology(name, None, 1).expect("the model needs no files");
        assert_eq!((map.sites.len(), map.clusters.len()), (100, 23));
        let mut options = options(5, 2);
        (options.topology, options.rate) = (map, Some(5));
        options.topology.clusters.drain(2..21);
        check(1, &options);
    }
}

#[test]
#[ignore = "slow"]
fn measured_maps_carry_a_run() {
    let named = std::env::var_os("QUORATE_RTT").map(PathBuf::from);
    let folder = named.unwrap_or_else(|| "rtt".into());
    if !folder.is_dir() {
        crate::skipping::skip("QUORATE_RTT", format!("there is no {}", folder.display()));
        return;
    }
    for name in ["bank20x5", "bank100"] {
        let mut options = options(5, 2);
        options.topology = topology(name, Some(&folder), 1).expect("the files are as documented");
        options.rate = Some(5);
        check(2, &options);
    }
}

#[test]
fn a_network_that_is_off_its_map_fails_the_run() {
    let mut options = options(5, 1);
    options.topology = topology("bank20x5", None, 1).expect("the model needs no files");
    options.topology.clusters.drain(2..21);
    (options.rate, options.faults) = (Some(5), Vec::new());
    let mut broken = |permille| {
        options.planted.longer_ways_permille = permille;
        run::run(3, &options).broken
    };
    // Jitter adds a quarter of a percent to the mean. A total deviation above one percent fails the
    // run.
    assert_eq!(broken(0), None);
    assert_eq!(broken(6), None);
    for permille in [9, 20] {
        let found = broken(permille);
        let Some(Broken::OffTheMap {
            injected_us,
            observed_us,
            ..
        }) = found
        else {
            panic!("{permille}: {found:?}");
        };
        assert!(
            observed_us * 100 > injected_us * 101,
            "{injected_us} {observed_us}"
        );
    }
}

#[test]
fn bad_maps_are_refused_by_line() {
    let folder = std::env::temp_dir().join(format!("quorate-maps-{}", std::process::id()));
    fs::create_dir_all(&folder).expect("a temporary folder");
    let check = |text: &str, expected: Option<usize>| {
        let file = folder.join("map.csv");
        fs::write(&file, text).expect("a temporary file");
        let error = topology(file.to_str().expect("text"), None, 1).expect_err("a bad map");
        match (error, expected) {
            (AtlasError::Line { line, .. }, Some(expected)) => assert_eq!(line, expected, "{text}"),
            (AtlasError::Missing { .. } | AtlasError::TooFew(_), None) => {}
            (error, _) => panic!("{text}: {error}"),
        }
    };
    check("a,b,c\n", Some(1));
    check("from,to,p50_ms\nA,B\n", Some(2));
    check("from,to,p50_ms\nA,B,1.0\nA,B,fast\n", Some(3));
    check("from,to,p50_ms\nA,B,-1\n", Some(2));
    check("from,to,p50_ms\nA,B,1.0\n", None);
    check("from,to,p50_ms\nA,B,1\nC,D,1\nE,F,1\n", None);
    fs::remove_dir_all(&folder).expect("it was made above");
}
