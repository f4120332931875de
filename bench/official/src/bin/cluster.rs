//! Runs a cluster for the tests in other languages, and takes commands on standard input.
//!
//! Its usage is `cluster REPLICAS GROUPS`. The first line of its output has the gateways'
//! addresses. The command `leader` prints the index of the leader, and `kill N` and `start N` act
//! on the node with index N. The cluster stops when standard input ends.

use std::io::{BufRead, Write};

use official::{Cluster, Plan};

fn main() {
    let mut arguments = std::env::args().skip(1);
    let mut number = || arguments.next().and_then(|word| word.parse::<usize>().ok());
    let (replicas, groups) = (number().unwrap_or(1), number().unwrap_or(1));
    let mut cluster = Cluster::start(Plan {
        groups: groups as u64,
        ..Plan::new(replicas)
    });
    say(&cluster.addresses());
    for line in std::io::stdin().lock().lines() {
        let line = line.expect("orders are text");
        let (order, index) = line.split_once(' ').unwrap_or((&line, "0"));
        let index: usize = index.trim().parse().expect("an index is a number");
        match order.trim() {
            "leader" => say(&cluster.leader().to_string()),
            "kill" => {
                cluster.kill(index);
                say("killed");
            }
            "start" => {
                cluster.start_node(index);
                say("started");
            }
            other => panic!("no such order: {other}"),
        }
    }
}

fn say(words: &str) {
    let mut out = std::io::stdout().lock();
    writeln!(out, "{words}").expect("somebody listens");
    out.flush().expect("somebody listens");
}
