//! Tests the planner on chosen and on random clusters. A node's id is its position.

use std::collections::BTreeSet;

use foundation::split_mix::SplitMix64;

use super::*;

/// Returns one single-core node for each letter. The letter names the node's site, and a space means no location.
fn at_sites(letters: &str) -> Vec<MeasuredNode> {
    let node = |(id, site): (u32, char)| MeasuredNode {
        id: NodeId(id),
        site: site.to_string().trim().to_owned(),
        cores: idle_cores(1),
        is_resting: false,
        disk_used_ratio: 0.5,
    };
    (0..).zip(letters.chars()).map(node).collect()
}

fn idle_cores(count: usize) -> Vec<Load> {
    vec![Load::default(); count]
}

/// Returns equal groups on the first three nodes.
fn on_three(groups: u64, applying: f64, requests: f64) -> Vec<MeasuredGroup> {
    let group = |id| MeasuredGroup {
        id,
        voters: vec![0, 1, 2],
        follows_preference: true,
        applying: [applying; PERIODS],
        requests: [requests; PERIODS],
    };
    (0..groups).map(group).collect()
}

fn moves(nodes: &[MeasuredNode], groups: Vec<MeasuredGroup>) -> Vec<(MoveKind, u32, u32)> {
    plan(nodes, groups)
        .iter()
        .map(|one| (one.kind, one.from.node, one.to.node))
        .collect()
}

#[test]
fn busy_groups_are_parted_within_each_site() {
    let expected = [0, 1, 2].map(|node| (MoveKind::Copy, node, node + 3));
    assert_eq!(moves(&at_sites("abcabc"), on_three(2, 0.3, 0.0)), expected);
}

#[test]
fn leaders_move_instead_of_copies_if_requests_are_the_load() {
    let (nodes, mut groups) = (at_sites("abcabc"), on_three(3, 0.001, 0.2));
    assert_eq!(
        moves(&nodes, groups.clone()),
        [1, 2].map(|to| (MoveKind::Leader, 0, to))
    );
    groups
        .iter_mut()
        .for_each(|group| group.follows_preference = false);
    assert_eq!(moves(&nodes, groups), [(MoveKind::Copy, 0, 3)]);
}

#[test]
fn nothing_moves_for_a_single_busy_group_a_light_load_or_a_burst() {
    let mut burst = on_three(2, 0.4, 0.0);
    burst[1].applying[0] = 0.0;
    for groups in [on_three(1, 0.6, 0.3), on_three(3, 0.003, 0.0), burst] {
        assert_eq!(moves(&at_sites("abcabc"), groups), []);
    }
}

#[test]
fn groups_on_different_cores_do_not_compete() {
    let mut nodes = at_sites("abcabc");
    (nodes[0].cores, nodes[2].cores) = (idle_cores(2), idle_cores(4));
    assert_eq!(
        moves(&nodes, on_three(2, 0.3, 0.0)),
        [(MoveKind::Copy, 1, 4)]
    );
}

#[test]
fn a_node_gets_nothing_if_it_rests_lacks_space_has_no_location_or_is_busy_with_small_groups() {
    let mut nodes = at_sites("abcab c");
    nodes[6].cores[0] = [0.5; PERIODS];
    (nodes[3].is_resting, nodes[4].disk_used_ratio) = (true, 0.85);
    assert_eq!(moves(&nodes, on_three(2, 0.3, 0.0)), []);
}

fn random_cluster(seed: u64) -> (Vec<MeasuredNode>, Vec<MeasuredGroup>) {
    let mut random = SplitMix64::new(seed);
    let mut below = |end: usize| random.next_u64() as usize % end;
    let mut nodes = at_sites(&String::from_iter(
        (0..3 + below(7)).map(|_| ['a', 'b', 'c', 'd'][below(4)]),
    ));
    nodes
        .iter_mut()
        .for_each(|node| node.cores = idle_cores(1 + below(3)));
    let mut groups = on_three(1 + below(20) as u64, 0.0, 0.0);
    for group in &mut groups {
        let mut others = Vec::from_iter(0..nodes.len());
        group
            .voters
            .fill_with(|| others.swap_remove(below(others.len())));
        for load in [&mut group.applying, &mut group.requests] {
            let size = 0.002 / (1 + below(20)) as f64;
            load.fill_with(|| size * (80 + below(40)) as f64);
        }
    }
    (nodes, groups)
}

#[test]
fn every_move_keeps_the_sites_and_relieves_the_busier_core_and_the_plans_end() {
    let mut made = 0;
    for seed in 0..300 {
        let (nodes, mut groups) = random_cluster(seed);
        let sites = |voters: &[usize]| {
            BTreeSet::from_iter(voters.iter().map(|node| &nodes[*node].site)).len()
        };
        let has_ended = (0..10).any(|_| {
            let planned = plan(&nodes, groups.clone());
            for one in &planned {
                let before = Planner::new(&nodes, groups.clone()).cores;
                let new = Vec::from_iter(one.voters.iter().map(|node| *node as usize));
                let old = std::mem::replace(&mut groups[one.group as usize].voters, new.clone());
                assert!(
                    BTreeSet::from_iter(&new).len() == 3 && sites(&new) >= sites(&old),
                    "{seed}"
                );
                let after = Planner::new(&nodes, groups.clone()).cores;
                let busier = before[one.from.node as usize][one.from.core];
                for change in [one.from, one.to] {
                    let load = after[change.node as usize][change.core];
                    assert!((mean(load) - change.ratio_after).abs() < 1e-9, "{seed}");
                    assert!(
                        (0..PERIODS).all(|period| load[period] < busier[period]),
                        "{seed}"
                    );
                }
            }
            made += planned.len();
            planned.is_empty()
        });
        assert!(has_ended, "{seed}");
    }
    assert!(made > 1_000, "{made}");
}
