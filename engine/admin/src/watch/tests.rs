//! Tests of health, troubles, metrics and console pages, using synthetic reports.

use node::monitor::{CoreReport, GroupReport, Monitor, PeerReport, TableFill};
use node::telemetry::application::ApplicationStatus;

use super::*;
use crate::access::Access;
use crate::kinds::{Finder, KINDS};
use crate::reading::Space;
use crate::{console, metrics, routes};

/// Returns the reading of a healthy node 1.
fn reading(nodes: u32, cores: usize, groups: usize) -> NodeReading {
    let (mut core, mut group) = (CoreReport::default(), GroupReport::default());
    (group.leader, group.has_caught_up, group.spare_voters) = (Some(1), true, 1);
    group.tables = ["accounts", "transfers", "a", "b"].map(|name| {
        Some(TableFill {
            name,
            rows: 1,
            rows_max: 9,
        })
    });
    (core.groups, core.groups_total) = (vec![group; groups / cores], groups / cores);
    for node in 2..=nodes {
        let mut peer = PeerReport::default();
        (peer.node, peer.is_up, peer.distance) = (node, true, Some((123_456_789, -123_456)));
        core.peers.push(peer);
    }
    let mut reading = NodeReading::default();
    reading.identity.node = 1;
    (0..cores).for_each(|_| reading.add(&core));
    reading
}

/// Advances the watch by `seconds`. In each second `change` may modify the reading of a healthy
/// node, and also receives the number of the second.
fn pass(watch: &mut Watch, seconds: u64, change: impl Fn(&mut NodeReading, u64)) {
    for _ in 0..seconds {
        let (mut reading, now) = (reading(3, 2, 4), watch.wall + SECOND);
        reading
            .cores
            .iter_mut()
            .for_each(|core| core.heartbeats = now);
        change(&mut reading, now / SECOND);
        watch.take(reading, now, now);
    }
}

fn healthy() -> Watch {
    let mut watch = Watch::default();
    pass(&mut watch, 1, |_, _| {});
    assert_eq!((watch.verdict(), watch.unready()), (Verdict::Healthy, None));
    watch
}

fn alone(reading: &mut NodeReading, _: u64) {
    reading
        .peers
        .values_mut()
        .for_each(|peer| (peer.cores_up, peer.cores_silent) = (0, 2));
    reading.groups.spare_voters = Some(-1);
}

#[test]
fn a_node_is_ready_once_it_has_caught_up_and_while_it_hears_a_majority() {
    let mut watch = Watch::default();
    pass(&mut watch, 100, |reading, _| {
        reading.cores[1].heartbeats = 0
    });
    assert_eq!(
        (watch.dead(), watch.unready().as_deref()),
        (None, Some("the node is reading its log"))
    );
    pass(&mut watch, 100, |reading, _| {
        reading.groups.catching_up = (2, 1)
    });
    assert_eq!(
        watch.unready().as_deref(),
        Some("the node is catching up in 1 group")
    );
    pass(&mut watch, 1, |reading, _| {
        reading.groups.catching_up = (1, 1)
    });
    pass(&mut watch, 5, alone);
    assert_eq!(
        (watch.verdict(), watch.unready()),
        (Verdict::Unavailable, None)
    );
    pass(&mut watch, 100, alone);
    assert_eq!(
        (watch.dead(), watch.unready().as_deref()),
        (None, Some("the node reaches only 1 of 3 nodes"))
    );
    pass(&mut watch, 1, |_, _| {});
    assert_eq!((watch.verdict(), watch.unready()), (Verdict::Healthy, None));
}

#[test]
fn a_node_is_not_ready_while_writes_to_one_of_its_groups_stall() {
    let mut watch = healthy();
    pass(&mut watch, 1, |reading, _| reading.groups.stalled = 1);
    assert_eq!(
        watch.unready().as_deref(),
        Some("writes do not succeed in 1 group")
    );
    pass(&mut watch, 1, |_, _| {});
    assert_eq!(watch.unready(), None);
}

#[test]
fn a_node_is_not_ready_while_its_disk_hangs() {
    let mut watch = healthy();
    let since_ns = Some(watch.wall);
    let hangs = |reading: &mut NodeReading, _| {
        reading.troubles.push(Trouble {
            since_ns,
            ..Trouble::warning(kinds::DISK_SLOW, String::new(), "")
        });
    };
    pass(&mut watch, 4, hangs);
    assert_eq!(watch.unready(), None);
    pass(&mut watch, 1, hangs);
    assert_eq!(
        (watch.dead(), watch.unready().as_deref()),
        (None, Some("the disk has completed no write for 5 s"))
    );
    pass(&mut watch, 1, |_, _| {});
    assert_eq!(watch.unready(), None);
}

#[test]
fn a_core_that_stands_for_a_minute_is_dead_and_a_paused_process_is_not() {
    let stands = |reading: &mut NodeReading, _| reading.cores[1].heartbeats = SECOND;
    let mut watch = healthy();
    watch.wall += HOUR;
    pass(&mut watch, 1, stands);
    assert_eq!(watch.verdict(), Verdict::Healthy);
    pass(&mut watch, 57, stands);
    assert_eq!((watch.dead(), watch.failures_tolerated()), (None, Some(0)));
    pass(&mut watch, 1, stands);
    assert_eq!(
        watch.dead().as_deref(),
        Some("core 1 has done nothing for 60 s")
    );
}

#[test]
fn a_core_with_rare_heartbeats_does_not_stand_still() {
    let mut watch = healthy();
    pass(&mut watch, 8, |reading, _| {
        (reading.cores[1].heartbeats, reading.cores[1].heartbeat_ns) = (SECOND, 8 * SECOND)
    });
    assert_eq!(watch.verdict(), Verdict::Healthy);
}

#[test]
fn each_trouble_is_found_beyond_its_threshold_and_not_before() {
    /// A kind of trouble and a function that provokes it. The function receives the number of the
    /// current second, and either 0 to stay just within the threshold or 1 to cross it.
    type Sample = (&'static str, fn(&mut NodeReading, u64, u64));
    const fn space(used_bytes: u64) -> Space {
        Space {
            used_bytes,
            size_bytes: 1_000,
        }
    }
    #[rustfmt::skip]
    let samples: [Sample; 13] = [
        ("core_stuck", |r, second, over| r.cores[0].heartbeats = second.min(57 - over)),
        ("disk_full", |r, _, over| r.disk = space(990 + over)),
        ("files_fail", |r, _, over| r.files_fail = over == 1),
        ("no_answer", |r, _, over| r.peers.entry(2).or_default().cores_silent = over as u32),
        ("no_leader", |r, second, over| r.groups.leaderless = (second + over > 58).into()),
        ("disk_fills", |r, _, over| r.disk = space(899 + over)),
        ("mappings_fill", |r, _, over| (r.mappings, r.mappings_max) = (74 + over, Some(100))),
        ("descriptors_fill", |r, _, over| r.descriptors = Some((899 + over, 1_000))),
        ("log_fills", |r, _, over| r.log = space(899 + over)),
        ("core_busy", |r, second, over| r.cores[1].busy_ns = (second - 1) * (89 + 2 * over) * SECOND / 100),
        ("requests_slow", |r, second, over| r.stages[Stage::Server as usize].counts[15 + over as usize] = second),
        ("requests_refused", |r, _, over| (r.counters.requests_answered, r.counters.requests_busy) = (990, 10 + over)),
        ("leaders_move", |r, _, over| r.counters.leader_changes = 32 + over),
    ];
    for (what, change) in samples {
        for over in [0, 1] {
            let mut watch = healthy();
            pass(&mut watch, 60, |reading, second| {
                change(reading, second, over)
            });
            let is_absent = metrics::render(&watch)
                .contains(&format!("quorate_troubles{{what=\"{what}\"}} 0\n"));
            assert_eq!(is_absent, over == 0, "{what}: {:?}", watch.troubles);
        }
    }
    let own = KINDS
        .iter()
        .filter(|kind| matches!(kind.1, Finder::Watch | Finder::Everybody))
        // Skip the kinds whose thresholds are defined in the engine.
        .filter(|kind| kind.0 != crate::kinds::BACKUP_OLD)
        .filter(|kind| !crate::kinds::concerns_other_regions(kind.0));
    assert!(
        own.map(|kind| kind.0).eq(samples
            .iter()
            .map(|sample| sample.0)
            .chain(["settings_not_taken", "api_credentials"]))
    );
}

#[test]
fn a_disk_is_told_of_a_month_before_it_is_full() {
    let mut watch = healthy();
    let reported = (1..2_400).find(|&used_bytes| {
        watch.wall += HOUR - SECOND;
        pass(&mut watch, 1, |reading, _| {
            reading.disk = Space {
                used_bytes,
                size_bytes: 100 * 24,
            }
        });
        !watch.troubles.is_empty()
    });
    assert_eq!(reported.map(|hours| hours / 24), Some(70));
    assert!(
        watch.troubles[0].text.ends_with("full in 30 days"),
        "{:?}",
        watch.troubles
    );
}

#[test]
fn transfers_that_were_there_at_the_start_are_no_load() {
    let mut watch = Watch::default();
    pass(&mut watch, 3, |reading, _| reading.cores[0].heartbeats = 0);
    pass(&mut watch, 9, |reading, second| {
        reading.tables.entry("transfers").or_default().rows = 1_000_000 + 70 * second
    });
    assert_eq!(
        watch
            .points
            .iter()
            .map(|point| point.transfers_per_second)
            .max(),
        Some(70)
    );
}

#[test]
fn an_application_is_shown_with_its_counters_and_without_words_of_the_ledger() {
    let mut watch = Watch::default();
    pass(&mut watch, 3, |reading, second| {
        reading.tables.clear();
        reading.counters.requests_answered = 9 * second;
        reading.application = Some(ApplicationStatus {
            name: "<books>".to_owned(),
            counters: [("entries \"posted\"".to_owned(), 70 * second)].into(),
        });
    });
    assert_eq!(Vec::from_iter(watch.application_rates.values()), [&70]);
    assert_eq!(
        watch.points.back().map(|it| it.requests_per_second),
        Some(9)
    );
    let metrics = metrics::render(&watch);
    assert!(metrics.contains(r#"{application="<books>",counter="entries \"posted\""} 210"#));
    for start in ["quorate_transfers", "quorate_region", "stage=\"gateway"] {
        assert!(!metrics.contains(start), "{start}");
    }
    let mut texts = Vec::new();
    for (path, ..) in console::PAGES {
        let head = format!("GET {path} HTTP/1.0\r\n\r\n");
        let request = Access::default().admit(head.as_bytes()).unwrap().unwrap();
        let page = console::page(&request, &watch, &Default::default(), &Monitor::new(drop).0);
        assert_eq!(page.is_none(), path == "/bank");
        texts.extend(page);
    }
    assert!(
        texts[0].contains("Counters of &lt;books&gt;"),
        "{}",
        texts[0]
    );
    for text in texts.iter().map(|text| text.to_lowercase()) {
        for word in [
            "<books", "ledger", "transfer", "payment", "region", "gateway",
        ] {
            assert!(!text.contains(word), "{word}: {text}");
        }
    }
}

#[test]
fn the_largest_node_has_bounded_metrics_and_pages_in_which_text_stays_text() {
    let mut watch = healthy();
    watch.profile.location = "<script>\"\\\n".to_owned();
    pass(&mut watch, 900, |_, _| {});
    watch.reading = reading(128, 256, 10_240);
    watch.reading.gateway = serde_json::json!({ "connections": 1, "evictions": 1 });
    let text = metrics::render(&watch);
    let series = text.lines().filter(|line| !line.starts_with('#')).count();
    assert!((1_388..=1_488).contains(&series), "{series}");
    assert!(text.len() < 200_000, "{}", text.len());
    assert!(text.contains(r#"location="<script>\"\\\n"} 1"#));
    let peer = |node: u32| {
        let hostile = watch.profile.location.clone();
        let troubles = vec![Trouble::failure(&hostile, hostile.clone(), &hostile)];
        let stages = vec![
            node::monitor::Buckets {
                counts: [u64::MAX; 20],
                sum_ns: u64::MAX
            };
            13
        ];
        let coordinates = Some((f64::from(node % 7 * 9), f64::from(node * 2) - 120.0));
        (
            node,
            crate::peers::PeerAnswer {
                summary: Summary {
                    node,
                    version: hostile,
                    coordinates,
                    troubles,
                    stages,
                    ..watch.summary()
                },
                load: vec![Default::default(); 64],
                is_current: true,
            },
        )
    };
    let known = (2..=128).map(peer).collect();
    for (path, ..) in console::PAGES {
        let head = format!("GET {path}?from=18446744073709551615 HTTP/1.0\r\n\r\n");
        let request = Access::default().admit(head.as_bytes()).unwrap().unwrap();
        let page = console::page(&request, &watch, &known, &Monitor::new(drop).0).expect("a page");
        assert!(
            page.len() < 200_000 && !page.contains("<script>"),
            "{path}: {}",
            page.len()
        );
        assert!(path != "/" || page.contains("&lt;script&gt;"));
    }
}

#[test]
fn no_digit_of_the_status_is_lost_to_a_reader_with_doubles() {
    let mut watch = healthy();
    let reading = &mut watch.reading;
    (
        reading.identity.cluster,
        reading.cores[1].busy_ns,
        reading.counters.log_writes,
    ) = (u64::MAX, u64::MAX, u64::MAX);
    reading.peers.entry(2).or_default().clock_ahead_ns = Some(i64::MIN);
    let status: serde_json::Value = serde_json::from_str(&routes::status(&watch)).expect("JSON");
    for text in [
        &status["cluster_text"],
        &status["cores"][1]["busy_ns_text"],
        &status["counters"]["log_writes_text"],
    ] {
        assert_eq!(*text, u64::MAX.to_string());
    }
    assert_eq!(
        status["peers"]["2"]["clock_ahead_ns_text"],
        i64::MIN.to_string()
    );
    // Check all other numbers too, each set to its maximum.
    let mut all = status;
    let count = numbers(&mut all, &mut |number| *number = u64::MAX.into());
    let written = crate::json::write(&all);
    assert!(count > 50, "{count}");
    assert_eq!(written.matches(&format!("\"{}\"", u64::MAX)).count(), count);
}

/// Visits every whole number that is not negative, and counts them.
fn numbers(value: &mut serde_json::Value, visit: &mut dyn FnMut(&mut serde_json::Value)) -> usize {
    match value {
        serde_json::Value::Object(fields) => {
            fields.retain(|name, _| !name.ends_with("_text"));
            fields.values_mut().map(|it| numbers(it, visit)).sum()
        }
        serde_json::Value::Array(all) => all.iter_mut().map(|it| numbers(it, visit)).sum(),
        number if number.is_u64() => {
            visit(number);
            1
        }
        _ => 0,
    }
}
