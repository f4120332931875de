//! Checks that every relative link in a Markdown file has a target, and that docs/internals/architecture.md
//! names every crate.

use super::tree::{Finding, Tree};

const PLAN: &str = "docs/internals/architecture.md";

pub(crate) fn check(tree: &Tree) -> Vec<Finding> {
    let documents = tree
        .sources
        .iter()
        .filter(|source| source.path.ends_with(".md"));
    let mut findings: Vec<Finding> = documents
        .flat_map(|document| check_links(tree, &document.path, &document.text))
        .collect();
    findings.extend(check_crates(tree));
    findings
}

fn check_links(tree: &Tree, path: &str, text: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (line, target) in links(text) {
        if target.contains("://") || target.starts_with("mailto:") {
            continue;
        }
        let (file, anchor) = target.split_once('#').unwrap_or((&target, ""));
        let file = if file.is_empty() {
            Some(path.to_owned())
        } else {
            resolve(path, file)
        };
        match file.filter(|file| tree.has(file)) {
            None => findings.push(Finding::new(
                path,
                line,
                format!("the link target `{target}` does not exist"),
            )),
            Some(file)
                if !anchor.is_empty() && !has_heading(tree.get(&file).unwrap_or(""), anchor) =>
            {
                findings.push(Finding::new(
                    path,
                    line,
                    format!("`{target}`: no such heading"),
                ));
            }
            Some(_) => {}
        }
    }
    findings
}

/// Returns the line number and target of every Markdown link outside code blocks and code spans.
fn links(text: &str) -> Vec<(usize, String)> {
    let mut links = Vec::new();
    let mut in_fence = false;
    for (index, line) in text.lines().enumerate() {
        if line.trim_start().starts_with("```") {
            in_fence = !in_fence;
        } else if !in_fence {
            // After a split at backticks, every second piece is a code span, which is skipped.
            let prose: String = line.split('`').step_by(2).collect::<Vec<_>>().join("`");
            let targets = prose
                .split("](")
                .skip(1)
                .filter_map(|rest| rest.split_once(')'));
            links.extend(targets.map(|(target, _)| (index + 1, target.trim().to_owned())));
        }
    }
    links
}

/// Resolves `target` relative to the document at `path`. Returns `None` if the target is outside
/// the repository.
fn resolve(path: &str, target: &str) -> Option<String> {
    let mut parts: Vec<&str> = path.split('/').collect();
    parts.pop();
    for part in target.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()?),
            part => parts.push(part),
        }
    }
    Some(parts.join("/"))
}

/// Returns whether `text` has a heading with this anchor. Anchors are derived as on code hosting
/// sites: in lower case, without punctuation, and with hyphens for spaces.
fn has_heading(text: &str, anchor: &str) -> bool {
    let headings = text
        .lines()
        .filter(|line| line.starts_with('#'))
        .map(|line| line.trim_start_matches('#').trim());
    headings.into_iter().any(|heading| {
        let kept = heading.to_lowercase();
        let kept = kept
            .chars()
            .filter(|c| c.is_alphanumeric() || " -_".contains(*c));
        kept.map(|c| if c == ' ' { '-' } else { c })
            .collect::<String>()
            == anchor
    })
}

fn check_crates(tree: &Tree) -> Vec<Finding> {
    let plan = tree.get(PLAN).unwrap_or("");
    let crates = tree
        .sources
        .iter()
        .filter_map(|source| source.path.strip_suffix("/Cargo.toml"));
    let unnamed = crates.filter(|path| !plan.contains(&format!("`{path}`")));
    unnamed
        .map(|path| Finding::new(PLAN, 0, format!("does not name the crate `{path}`")))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(text: &str) -> usize {
        check(&Tree::of(&[
            ("docs/a.md", text),
            ("docs/b/c.md", "# One `two` (3)\n"),
            ("README.md", ""),
        ]))
        .len()
    }

    #[test]
    fn links_that_lead_somewhere_pass() {
        assert_eq!(
            findings("[c](b/c.md), [b](b), [r](../README.md) and [w](https://example.org/x.md)"),
            0
        );
        assert_eq!(findings("# Here\n[h](#here) [t](b/c.md#one-two-3)"), 0);
        assert_eq!(findings("`[x](gone.md)`\n```\n[x](gone.md)\n```\n"), 0);
    }

    #[test]
    fn links_that_lead_nowhere_are_caught() {
        assert_eq!(findings("[x](gone.md)"), 1);
        assert_eq!(findings("[c](b/c.md) [x](c.md) [y](../../a.md)"), 2);
        assert_eq!(findings("[h](#there) [t](b/c.md#four)"), 2);
    }

    #[test]
    fn a_crate_that_the_plan_does_not_name_is_caught() {
        let tree = |plan| Tree::of(&[(PLAN, plan), ("wal/Cargo.toml", ""), ("Cargo.toml", "")]);
        assert_eq!(check(&tree("the `wal` keeps")), []);
        assert_eq!(check(&tree("the wall keeps")).len(), 1);
    }
}
