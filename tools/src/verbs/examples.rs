//! `quorate examples` prints worked examples, which are built into the binary so that they match
//! its version.

use clap::Args;
use serde::Serialize;

use crate::answer::{self, Answer, SCHEMA_VERSION};
use crate::catalogue::usage;
use crate::choices::Output;
use crate::failure::Failure;

const EXAMPLES: &str = "\
Examples:
  quorate examples
  quorate examples cluster";

/// Flags of `quorate examples`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The topic to show [default: all topics]
    #[arg(value_name = "TOPIC")]
    pub(crate) topic: Option<String>,
}

/// A question, and a shell script that answers it.
#[derive(Debug, Serialize)]
struct Topic {
    name: &'static str,
    question: &'static str,
    text: &'static str,
}

static TOPICS: [Topic; 10] = [
    Topic {
        name: "bench",
        question: "How fast is it here?",
        text: "\
# Run three replicas on this machine for half a minute, verify the result and report.
quorate bench

# Run one replica with small batches from many sessions.
quorate bench --replicas 1 --clients 64 --batch 1

# Measure the latency at a fixed load, and print JSON for a script.
quorate bench --rate 200000 --batch 512 --clients 16 --output json
",
    },
    Topic {
        name: "machine",
        question: "Is this machine suitable?",
        text: "\
# List the problems of this machine and their fixes.
quorate doctor --data-dir /var/lib/quorate

# Print the suggested commands. Read them before you run any.
quorate doctor --data-dir /var/lib/quorate --fix
",
    },
    Topic {
        name: "cluster",
        question: "How do three nodes become a cluster?",
        text: "\
# Run this on each of the three machines, with its own --node.
quorate format --data-dir /var/lib/quorate --cluster 7 --node 1 --nodes 1=10.0.0.1:4000,2=10.0.0.2:4000,3=10.0.0.3:4000

# Then start each node.
quorate start --data-dir /var/lib/quorate

# Check the cluster from any machine that can connect to the nodes.
quorate status --cluster 7 --addresses 10.0.0.1:4000,10.0.0.2:4000,10.0.0.3:4000
",
    },
    Topic {
        name: "regions",
        question: "How do two clusters pay each other?",
        text: "\
# Create one authority for all regions. Each region gets its own folder below bank/.
quorate cert new --domain bank.example --regions de,us --out bank

# Write the map of regions. Every node needs the same file.
cat > bank.toml <<'END'
[[region]]
name = 'de'
cluster = 49
ledgers = ['4900000..4999999']
peering = ['203.0.113.7:4900']
accounts_of = { us = ['2001'] }

[[region]]
name = 'us'
cluster = 1
ledgers = ['1000000..1999999']
peering = ['198.51.100.7:4900']
accounts_of = { de = ['2049'] }
END

# Run this in the region de. In the region us, use cluster 1 and bank/region-us.
quorate format --data-dir /var/lib/quorate --cluster 49 --node 1 --nodes 1=127.0.0.1:4000
quorate start --data-dir /var/lib/quorate --tigerbeetle 127.0.0.1:3000 --map bank.toml --region-tls bank/region-de
",
    },
    Topic {
        name: "rules",
        question: "How does a region get its country's rules?",
        text: "\
# Start from an example: rules-united-states, rules-european-union, rules-india or rules-china.
#   quorate examples rules-india > in.toml

# Each of three approvers makes a key. Write the public keys that this prints into the file.
quorate rules key risk.key

# Read what the file changes, and what it would have refused in the last month.
quorate rules check in.toml --addresses 10.0.0.1:4000
quorate rules try in.toml --days 30 --addresses 10.0.0.1:4000

# Two approvers sign it, and an operator puts it.
quorate rules sign in.toml --key compliance.key
quorate rules sign in.toml --key risk.key
quorate rules put in.toml --addresses 10.0.0.1:4000

# Freeze an account, and ask why a transfer was refused.
quorate rules mark frozen 4711 --ledger 356 --case 88 --addresses 10.0.0.1:4000
quorate rules why 90210 --addresses 10.0.0.1:4000
",
    },
    Topic {
        name: "clients",
        question: "How do my TigerBeetle clients talk to it?",
        text: "\
# Start each node with a gateway for TigerBeetle clients.
quorate start --data-dir /var/lib/quorate --tigerbeetle 127.0.0.1:3000

# Give the client the number of the cluster and the gateway addresses of the nodes.
# Any order works, but the order of `quorate format --nodes` saves a network hop.
#   Python    tb.ClientSync(cluster_id=7, replica_addresses=\"127.0.0.1:3000\")
#   Node      createClient({ cluster_id: 7n, replica_addresses: [\"127.0.0.1:3000\"] })
#   Rust      tb::Client::new(7, \"127.0.0.1:3000\")
",
    },
    Topic {
        name: "moving",
        question: "How do I move from TigerBeetle?",
        text: "\
# Copy the history while TigerBeetle is still in use. You can repeat this.
quorate import --source 10.0.0.1:3000,10.0.0.2:3000,10.0.0.3:3000 --from-cluster 0 --cluster 7 --addresses 10.0.1.1:4000 --ahead

# Stop all writers. Then copy the rest and compare every account.
quorate import --source 10.0.0.1:3000,10.0.0.2:3000,10.0.0.3:3000 --from-cluster 0 --cluster 7 --addresses 10.0.1.1:4000
",
    },
    Topic {
        name: "history",
        question: "Where do old entries go, and how do I read them?",
        text: "\
# Archive the entries that leave the log in an object store. Use the same flags on every node.
quorate start --data-dir /var/lib/quorate --cold 's3://ledger/eu?region=eu-central-1'

# Read a hundred entries of group 0, however old they are.
quorate debug log --cluster 7 --addresses 10.0.0.1:4000,10.0.0.2:4000,10.0.0.3:4000 --index 120000

# Check that everything stored is there and intact.
quorate backup verify --cold 's3://ledger/eu?region=eu-central-1'
",
    },
    Topic {
        name: "containers",
        question: "What if io_uring is forbidden?",
        text: "\
# Find out whether a kernel setting, a seccomp filter or the kernel itself prevents it.
quorate doctor --io glommio

# The portable driver needs no io_uring, and has the same files and guarantees.
quorate start --data-dir /data --io threads
",
    },
    Topic {
        name: "trouble",
        question: "What do I do when something is wrong?",
        text: "\
# Every error has a code, which the binary can explain.
quorate explain E2104

# Stop the node, then check that its data folder is intact.
quorate debug inspect --data-dir /var/lib/quorate
",
    },
];

/// The example files of compliance rules. They are not shell scripts, so each is printed only when it
/// is named.
static FILES: [Topic; 4] = [
    Topic {
        name: "rules-united-states",
        question: "What could rules for the United States look like?",
        text: rulebook::examples::UNITED_STATES,
    },
    Topic {
        name: "rules-european-union",
        question: "What could rules for the European Union look like?",
        text: rulebook::examples::EUROPEAN_UNION,
    },
    Topic {
        name: "rules-india",
        question: "What could rules for India look like?",
        text: rulebook::examples::INDIA,
    },
    Topic {
        name: "rules-china",
        question: "What could rules for China look like?",
        text: rulebook::examples::CHINA,
    },
];

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let topics: Vec<&Topic> = match &arguments.topic {
        None => TOPICS.iter().collect(),
        Some(name) => vec![
            TOPICS
                .iter()
                .chain(&FILES)
                .find(|topic| topic.name == name)
                .ok_or_else(|| unknown(name))?,
        ],
    };
    let text = match output {
        Output::Json => answer::to_json(&Document {
            schema_version: SCHEMA_VERSION,
            topics,
        }),
        Output::Text => topics
            .into_iter()
            .map(describe)
            .collect::<Vec<_>>()
            .join("\n"),
    };
    Ok(Answer::done(text))
}

#[derive(Serialize)]
struct Document<'a> {
    schema_version: u32,
    topics: Vec<&'a Topic>,
}

/// Formats a topic as a shell script. Nothing is indented, because that would break here-documents.
fn describe(topic: &Topic) -> String {
    format!("## {}: {}\n\n{}", topic.name, topic.question, topic.text)
}

fn unknown(name: &str) -> Failure {
    let names: Vec<&str> = TOPICS
        .iter()
        .chain(&FILES)
        .map(|topic| topic.name)
        .collect();
    let fix = vec![format!("choose one of: {}", names.join(", "))];
    Failure::new(
        &usage::UNKNOWN_TOPIC,
        format!("there is no topic `{name}`"),
        "quorate examples",
    )
    .with_fix(fix)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::arguments::Cli;

    #[test]
    fn every_example_is_a_line_that_the_binary_understands() {
        for topic in &TOPICS {
            let commands: Vec<&str> = topic
                .text
                .lines()
                .filter(|line| line.starts_with("quorate "))
                .collect();
            assert!(!commands.is_empty(), "{} shows nothing", topic.name);
            for command in commands {
                Cli::try_parse_from(command.split_whitespace()).expect(command);
            }
        }
    }

    #[test]
    fn an_unknown_topic_is_refused_with_the_known_ones() {
        let arguments = Arguments {
            topic: Some("cooking".to_owned()),
        };
        let failure = run(&arguments, Output::Text)
            .expect_err("no such topic")
            .to_string();
        assert!(
            failure.starts_with("error[E1005]") && failure.contains("cluster"),
            "{failure}"
        );
    }
}
