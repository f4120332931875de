//! The commands that take a cluster from its present placement to a planned one.
//!
//! All nodes are exchanged by one `quorate cluster members`, whose joint configuration needs a
//! majority of the old and of the new members. There is therefore no intermediate placement that
//! would have to survive a failure.

use crate::request::Cluster;
use crate::world::World;

/// Returns a site's name in a form that is safe in a command or in the name of a cluster.
pub(crate) fn slug(name: &str) -> String {
    let words = name.split(|letter: char| !letter.is_ascii_alphanumeric());
    let words = Vec::from_iter(words.filter(|word| !word.is_empty())).join("-");
    if words.is_empty() {
        "site".to_owned()
    } else {
        words
    }
}

/// Returns the commands, with a site's name in capitals as the placeholder for its host.
///
/// `pins_leader` means that a command must set the leader, because the cluster would not choose the first site by
/// itself.
pub(crate) fn commands(
    world: &World,
    cluster: &Cluster,
    planned: &[usize],
    pins_leader: bool,
) -> Vec<String> {
    let host = |site: usize| format!("{}:4000", slug(&world.sites[site].name).to_uppercase());
    let (mut missing, mut leaving, mut ids) = (planned.to_vec(), Vec::new(), Vec::new());
    for &(node, site) in &cluster.nodes {
        match missing.iter().position(|wanted| *wanted == site) {
            Some(at) => ids.push((node, missing.remove(at))),
            None => leaving.push(node),
        }
    }
    let highest = cluster
        .nodes
        .iter()
        .map(|(node, _)| *node)
        .max()
        .unwrap_or(0);
    let new = Vec::from_iter((highest.saturating_add(1)..=u32::MAX).zip(missing));
    let list = |flag: &str, items: Vec<String>| {
        (!items.is_empty()).then(|| format!(" {flag} {}", items.join(",")))
    };
    let entries = |nodes: &[(u32, usize)]| {
        Vec::from_iter(
            nodes
                .iter()
                .map(|(id, site)| format!("{id}={}", host(*site))),
        )
    };
    let number = cluster
        .number
        .map_or("NUMBER".to_owned(), |number| number.to_string());
    let at = cluster.nodes.first().map_or(planned[0], |(_, site)| *site);
    let members = format!(
        "quorate cluster members --cluster {number} --addresses {}",
        host(at)
    );
    let mut all = Vec::new();
    if cluster.nodes.is_empty() {
        let nodes = entries(&new).join(",");
        all.push(format!(
            "quorate format --data-dir DIR --cluster {number} --node ID --nodes {nodes}"
        ));
    } else {
        let removed = leaving.iter().map(ToString::to_string).collect();
        let changes: String = [list("--add", entries(&new)), list("--remove", removed)]
            .into_iter()
            .flatten()
            .collect();
        all.extend((!changes.is_empty()).then(|| format!("{members}{changes}")));
    }
    let followers = ids
        .iter()
        .chain(&new)
        .filter(|(_, site)| pins_leader && *site != planned[0]);
    let rest = list("--rest", followers.map(|(id, _)| id.to_string()).collect());
    all.extend(rest.map(|rest| format!("{members}{rest}")));
    all
}
