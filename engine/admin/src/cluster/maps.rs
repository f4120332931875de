//! Compares the nodes' maps of regions, and finds the file and line where they differ.

use serde_json::Value;

/// Returns the first node whose map differs from the first node's, with a description of the
/// difference. Each item is a node id and the `beside` field of that node's status.
pub(super) fn difference<'a>(
    mut nodes: impl Iterator<Item = (u32, &'a Value)>,
) -> Option<(u32, String)> {
    let (first, usual) = nodes.next()?;
    let (node, other) = nodes.find(|(_, other)| other["map"] != usual["map"])?;
    let name = |reported: &Value| match reported["map"].as_str() {
        Some(digest) => format!("that with digest {digest}"),
        None => "none".to_owned(),
    };
    let cause = match (lacks(usual, other), lacks(other, usual)) {
        (Some((what, origin)), _) => format!(": {what} differs at {origin}"),
        (_, Some((what, origin))) => format!(": it lacks {what}, there at {origin}"),
        _ => String::new(),
    };
    let (other, usual) = (name(other), name(usual));
    let text = format!("its map of regions is {other}, and that of node {first} is {usual}{cause}");
    Some((node, text))
}

/// Finds the first part that is in the map `other` but not in the map `this`, and returns the part's name and source.
fn lacks<'a>(this: &Value, other: &'a Value) -> Option<(&'a str, &'a str)> {
    let known = this["map_parts"].as_array()?;
    let is_new = |part: &&Value| known.iter().all(|own| own["hash"] != part["hash"]);
    let part = other["map_parts"].as_array()?.iter().find(is_new)?;
    Some((part["what"].as_str()?, part["origin"].as_str()?))
}

#[test]
fn the_first_difference_is_told_with_file_and_line() {
    // A part of a map is its name, its line and its hash.
    let node = |parts: &[(&str, u32, u32)]| {
        let digest = parts.iter().map(|part| part.2).sum::<u32>().to_string();
        let part = |(what, line, hash): &(&str, u32, u32)| serde_json::json!({ "what": what, "origin": format!("bank.toml, line {line}"), "hash": hash });
        serde_json::json!({ "map": digest, "map_parts": Value::from_iter(parts.iter().map(part)) })
    };
    let (de, us) = (("region de", 1, 10), ("region us", 6, 200));
    let usual = node(&[de, us]);
    let reported = |other: Value| difference([(1, &usual), (2, &other)].into_iter());
    assert_eq!(reported(node(&[de, ("region us", 7, 200)])), None);
    for (other, cause) in [
        (
            node(&[de, ("region us", 6, 300)]),
            "region us differs at bank.toml, line 6",
        ),
        (
            node(&[de]),
            "it lacks region us, there at bank.toml, line 6",
        ),
        (Value::Null, "its map of regions is none"),
    ] {
        let (node, text) = reported(other).expect("it differs");
        assert!(node == 2 && text.contains(cause), "{text}");
    }
}
