//! Puts numbers of nodes and lists of them into words.

pub(super) fn further(nodes: usize) -> String {
    match nodes {
        0 => "no further node".to_owned(),
        1 => "one further node".to_owned(),
        _ => format!("{nodes} further nodes"),
    }
}

pub(super) fn listed(nodes: &[u32]) -> String {
    let nodes: Vec<String> = nodes.iter().map(u32::to_string).collect();
    nodes.join(", ")
}
