//! Rewrites messages for a program that embeds a node, and so has a builder in place of the flags of `quorate start`.

use std::fmt::Display;

/// Each flag that an error message may name, and the builder's method that an embedding program
/// uses instead.
const METHODS: [(&str, &str); 18] = [
    ("--accept-loss", "Losses::accepting"),
    ("--cold", "cold"),
    ("--cold-disk", "cold_disk"),
    ("--cold-keys", "ColdOptions::keys"),
    ("--cold-previous", "cold_previous"),
    ("--cold-retention", "ColdOptions::stay"),
    ("--cores", "cores"),
    ("--cpus", "Options::cpus"),
    ("--keys", "keys"),
    ("--listen", "Addresses::with_listen"),
    ("--log-max", "Options::log_bytes_max"),
    ("--lost-disk", "Losses::with_lost_disk"),
    ("--nodes", "Addresses::with_node"),
    ("--plain-too", "Security::taking_plain"),
    ("--segment", "Layout::segment_bytes"),
    ("--take-over", "Losses::taking_over"),
    ("--tls", "Security::with_tls"),
    ("--trust-network", "Security::trusting_network"),
];

const START: &str = "quorate start ";

/// Returns a message with the builder's methods in place of flags. Other commands in backticks stay as they are,
/// because the program `quorate` works on every cluster.
#[must_use]
pub fn in_place_of_flags(message: &str) -> String {
    if !message.contains("--") {
        return message.to_owned();
    }
    let message = message.replace("--tls DIR", "--tls");
    let parts = message.split('`').enumerate().map(|(at, part)| {
        match at % 2 == 0 || part.starts_with(START) {
            true => replaced(&part.replace(&format!("{START}--"), "--")),
            false => format!("`{part}`"),
        }
    });
    parts.collect()
}

/// Acts as [`in_place_of_flags`] for an error of a client, which gets its certificates as an argument.
#[must_use]
pub fn for_client(error: &impl Display) -> String {
    const ARGUMENT: &str = "the argument `tls`";
    let message = error.to_string().replace("--tls DIR", ARGUMENT);
    in_place_of_flags(&message.replace("--tls here", ARGUMENT))
}

fn replaced(text: &str) -> String {
    let words = text.split(' ').map(|word| {
        let flag = word.trim_end_matches([',', ':', ';', '.']);
        match METHODS.iter().find(|(known, _)| *known == flag) {
            Some((_, method)) => format!("`{method}`{}", &word[flag.len()..]),
            None => word.to_owned(),
        }
    });
    Vec::from_iter(words).join(" ")
}

#[test]
fn flags_of_a_start_become_methods_and_other_commands_stay() {
    for (message, expected) in [
        ("--cold: no bucket", "`cold`: no bucket"),
        ("no --cold-previous, --join", "no `cold_previous`, --join"),
        ("quorate start --log-max", "`Options::log_bytes_max`"),
        ("`quorate start --accept-loss 3`", "`Losses::accepting` 3"),
        ("give it --tls DIR", "give it `Security::with_tls`"),
        ("a lone ` stays", "a lone ` stays"),
        ("see `quorate keys --cold`.", "see `quorate keys --cold`."),
    ] {
        assert_eq!(in_place_of_flags(message), expected);
    }
}

#[test]
fn a_client_is_told_of_its_own_argument_and_of_the_nodes_method() {
    assert_eq!(
        for_client(&net::tls::fault::Fault::NotTls),
        "the other end does not use TLS; start it with `Security::with_tls`, or omit the argument `tls`"
    );
}
