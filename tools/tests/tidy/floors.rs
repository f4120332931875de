//! Checks the layering of crates: a crate may import only lower crates, and only those that `PLAN` allows.
//!
//! The engine's crates, up to the typed interface for applications, must not depend on the built-in ledger.
//!
//! The `members` of the root `Cargo.toml` define the order, starting with the lowest crate.

use std::collections::BTreeMap;

use toml::{Table, Value};

use super::tree::{Finding, Tree};

/// The crate that every other crate may import.
const FOUNDATION: &str = "wal/foundation";

/// The crates of the built-in ledger. The next constant is the highest crate that must build and pass its tests without
/// them.
const LEDGER: [&str; 3] = ["engine/rules", "engine/ledger", "engine/transaction"];
const LAST_WITHOUT_LEDGER: &str = "engine/app";

/// Each member of the workspace, with a space-separated list of the crates that it may import
/// (docs/internals/architecture.md, "Crates").
#[rustfmt::skip]
const PLAN: &[(&str, &str)] = &[
    (FOUNDATION, ""),
    ("wal", ""),
    ("wal/sealed", ""),
    ("wal/cold", "wal"),
    ("net", ""),
    ("engine/machine", ""),
    ("engine/raft", "engine/machine"),
    ("engine/rows", ""),
    ("engine/journal", "engine/machine engine/rows"),
    ("engine/shard", "wal wal/sealed net engine/machine engine/raft engine/rows"),
    ("engine/backup", "wal wal/sealed wal/cold engine/machine engine/raft engine/journal engine/shard"),
    ("engine/node", "wal wal/sealed wal/cold net engine/machine engine/raft engine/journal engine/shard engine/backup"),
    ("engine/admin", "net engine/node"),
    ("engine/app", "wal engine/machine engine/journal engine/backup engine/node engine/admin"),
    ("engine/rules", "engine/machine"),
    ("engine/ledger", "engine/machine engine/rows engine/journal engine/rules"),
    ("engine/transaction", "engine/machine engine/rules engine/ledger"),
    ("engine", "wal wal/sealed wal/cold net engine/machine engine/raft engine/journal engine/shard engine/backup \
                engine/node engine/ledger engine/transaction"),
    ("engine/c", "engine/ledger engine"),
    ("tools/tables", "engine/ledger"),
    ("tools/rulebook", "wal/cold engine/rules engine/ledger engine/transaction engine"),
    ("tools/api", "net engine/ledger engine/transaction engine tools/tables tools/rulebook"),
    ("tools/export", "engine/ledger engine tools/tables"),
    ("tools/plan", "net"),
    ("tools/sim", "wal wal/sealed wal/cold net engine/machine engine/raft engine/journal engine/shard engine/backup \
                   engine/admin engine/rules engine/ledger engine/transaction engine tools/rulebook tools/api"),
    ("bench", "wal wal/cold net engine/backup engine/admin engine/rules engine/ledger engine/transaction engine \
               tools/rulebook tools/plan"),
    ("bench/embedded", "engine/app engine"),
    ("tools", "wal wal/sealed wal/cold net engine/machine engine/raft engine/backup engine/admin engine/rules \
               engine/ledger engine/transaction engine tools/tables tools/rulebook tools/api tools/export tools/plan bench"),
];

pub(crate) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = check_against(tree, PLAN);
    if let Ok(workspace) = Workspace::read(tree) {
        findings.extend(check_border(&workspace, LAST_WITHOUT_LEDGER, &LEDGER));
    }
    findings
}

/// Checks that the workspace members up to `last` do not depend on the crates in `apart`.
///
/// Ordinary imports only go downward. So it suffices that those crates come after `last`, and that no test of a member
/// up to `last` imports a later member.
fn check_border(workspace: &Workspace, last: &str, apart: &[&str]) -> Vec<Finding> {
    let Some(border) = workspace.members.iter().position(|one| one.path == last) else {
        return vec![Finding::new(
            "Cargo.toml",
            0,
            format!("{last} is not among the members"),
        )];
    };
    let (below, mut findings) = (&workspace.members[..=border], Vec::new());
    for member in below {
        if apart.contains(&member.path.as_str()) {
            let what = format!("{} must come after {last}", member.path);
            findings.push(Finding::new("Cargo.toml", 0, what));
        }
        for import in &member.imports_of_tests {
            if below.iter().all(|lower| lower.path != *import) {
                let what = format!("its tests import {import}, which comes after {last}");
                findings.push(Finding::new(
                    &format!("{}/Cargo.toml", member.path),
                    0,
                    what,
                ));
            }
        }
    }
    findings
}

fn check_against(tree: &Tree, plan: &[(&str, &str)]) -> Vec<Finding> {
    let workspace = match Workspace::read(tree) {
        Ok(workspace) => workspace,
        Err(finding) => return vec![finding],
    };
    let mut findings = check_plan_is_complete(&workspace, plan);
    for (floor, member) in workspace.members.iter().enumerate() {
        let manifest = format!("{}/Cargo.toml", member.path);
        let allowed = plan
            .iter()
            .find(|(path, _)| *path == member.path)
            .map_or("", |(_, allowed)| allowed);
        for import in &member.imports {
            let below = workspace.members[..floor]
                .iter()
                .any(|lower| lower.path == *import);
            if !below {
                findings.push(Finding::new(
                    &manifest,
                    0,
                    format!("imports upward: {import}"),
                ));
            } else if import != FOUNDATION && allowed.split(' ').all(|one| one != import) {
                findings.push(Finding::new(
                    &manifest,
                    0,
                    format!("imports {import}, which the plan does not allow"),
                ));
            }
        }
    }
    findings.extend(find_cycle(&workspace).map(|cycle| {
        Finding::new(
            "Cargo.toml",
            0,
            format!(
                "imports, with those of tests, run in a circle: {}",
                cycle.join(" -> ")
            ),
        )
    }));
    findings
}

fn check_plan_is_complete(workspace: &Workspace, plan: &[(&str, &str)]) -> Vec<Finding> {
    let planned = |path: &str| plan.iter().any(|(member, _)| *member == path);
    let built = |path: &str| workspace.members.iter().any(|member| member.path == path);
    let unplanned = workspace
        .members
        .iter()
        .filter(|member| !planned(&member.path));
    let unbuilt = plan.iter().filter(|(path, _)| !built(path));
    let unplanned =
        unplanned.map(|member| format!("{} is not in the plan of tidy/floors.rs", member.path));
    let unbuilt = unbuilt.map(|(path, _)| {
        format!("{path} is in the plan of tidy/floors.rs and not among the members")
    });
    unplanned
        .chain(unbuilt)
        .map(|what| Finding::new("Cargo.toml", 0, what))
        .collect()
}

/// The crates of the workspace, from the lowest to the highest. Crates and their imports are
/// identified by their paths.
struct Workspace {
    members: Vec<Member>,
}

struct Member {
    path: String,
    imports: Vec<String>,
    imports_of_tests: Vec<String>,
}

impl Workspace {
    fn read(tree: &Tree) -> Result<Self, Finding> {
        let root = manifest(tree, "Cargo.toml")?;
        let workspace = root.get("workspace").and_then(Value::as_table);
        let members = workspace
            .and_then(|workspace| workspace.get("members"))
            .and_then(Value::as_array);
        let paths: Vec<String> = members
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .map(str::to_owned)
            .collect();
        if paths.is_empty() {
            return Err(Finding::new("Cargo.toml", 0, "lists no members"));
        }
        // Maps the name under which a crate is imported to the path of that crate.
        let declared = workspace
            .and_then(|workspace| workspace.get("dependencies"))
            .and_then(Value::as_table);
        let ours: BTreeMap<&str, &str> = declared
            .into_iter()
            .flatten()
            .filter_map(|(name, value)| Some((name.as_str(), value.get("path")?.as_str()?)))
            .collect();
        let members = paths.into_iter().map(|path| {
            let manifest = manifest(tree, &format!("{path}/Cargo.toml"))?;
            let imports = imports(&manifest, &["dependencies", "build-dependencies"], &ours);
            let mut imports_of_tests = imports_of(&manifest, "dev-dependencies", &ours);
            // A crate may import itself in its tests, to enable the feature that injects bugs.
            imports_of_tests.retain(|import| *import != path);
            Ok(Member {
                path,
                imports,
                imports_of_tests,
            })
        });
        Ok(Self {
            members: members.collect::<Result<_, _>>()?,
        })
    }
}

fn manifest(tree: &Tree, path: &str) -> Result<Table, Finding> {
    let text = tree
        .get(path)
        .ok_or_else(|| Finding::new(path, 0, "is missing"))?;
    text.parse()
        .map_err(|error| Finding::new(path, 0, format!("{error}")))
}

fn imports(manifest: &Table, sections: &[&str], ours: &BTreeMap<&str, &str>) -> Vec<String> {
    sections
        .iter()
        .flat_map(|section| imports_of(manifest, section, ours))
        .collect()
}

fn imports_of(manifest: &Table, section: &str, ours: &BTreeMap<&str, &str>) -> Vec<String> {
    let names = manifest
        .get(section)
        .and_then(Value::as_table)
        .into_iter()
        .flatten();
    names
        .filter_map(|(name, _)| ours.get(name.as_str()))
        .map(|path| (*path).to_owned())
        .collect()
}

/// Returns a cycle in the dependencies between crates, including dev-dependencies, if there is one.
fn find_cycle(workspace: &Workspace) -> Option<Vec<String>> {
    let edges: BTreeMap<&str, Vec<&str>> = workspace
        .members
        .iter()
        .map(|member| {
            let imports = member.imports.iter().chain(&member.imports_of_tests);
            (member.path.as_str(), imports.map(String::as_str).collect())
        })
        .collect();
    edges
        .keys()
        .find_map(|start| walk(start, &edges, &mut Vec::new()))
}

fn walk<'a>(
    at: &'a str,
    edges: &BTreeMap<&'a str, Vec<&'a str>>,
    way: &mut Vec<&'a str>,
) -> Option<Vec<String>> {
    if let Some(start) = way.iter().position(|seen| *seen == at) {
        return Some(
            way[start..]
                .iter()
                .chain([&at])
                .map(|path| (*path).to_owned())
                .collect(),
        );
    }
    way.push(at);
    let found = edges
        .get(at)
        .into_iter()
        .flatten()
        .find_map(|next| walk(next, edges, way));
    way.pop();
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEST_PLAN: [(&str, &str); 3] = [("a", ""), ("b", "a"), ("c", "b")];

    /// Returns a workspace of three crates, of which `a` is the lowest. Each argument is the manifest
    /// of the crate with that name.
    fn tree(a: &str, b: &str, c: &str) -> Tree {
        let root = "[workspace]\nmembers = ['a', 'b', 'c']\n[workspace.dependencies]\n\
                    a = { path = 'a' }\nb = { path = 'b' }\nc = { path = 'c' }\nlibc = '0.2'\n";
        Tree::of(&[
            ("Cargo.toml", root),
            ("a/Cargo.toml", a),
            ("b/Cargo.toml", b),
            ("c/Cargo.toml", c),
        ])
    }

    fn findings(a: &str, b: &str, c: &str) -> Vec<String> {
        check_against(&tree(a, b, c), &TEST_PLAN)
            .into_iter()
            .map(|finding| finding.to_string())
            .collect()
    }

    #[test]
    fn imports_downward_and_of_others_are_fine() {
        let none: [String; 0] = [];
        let b = "[dependencies]\na.workspace = true\nlibc.workspace = true\n";
        assert_eq!(
            findings(
                "",
                b,
                "[dependencies]\nb.workspace = true\n[dev-dependencies]\na.workspace = true\n"
            ),
            none
        );
    }

    #[test]
    fn an_import_upward_is_caught() {
        assert_eq!(
            findings("[dependencies]\nb.workspace = true\n", "", ""),
            ["a/Cargo.toml: imports upward: b"]
        );
    }

    #[test]
    fn an_import_that_the_plan_forbids_is_caught() {
        let found = findings("", "", "[dependencies]\na = { workspace = true }\n");
        assert_eq!(
            found,
            ["c/Cargo.toml: imports a, which the plan does not allow"]
        );
    }

    #[test]
    fn a_circle_through_tests_is_caught() {
        let found = findings(
            "[dev-dependencies]\nb.workspace = true\n",
            "[dependencies]\na.workspace = true\n",
            "",
        );
        assert_eq!(
            found,
            ["Cargo.toml: imports, with those of tests, run in a circle: a -> b -> a"]
        );
    }

    #[test]
    fn a_crate_that_is_kept_apart_is_reached_neither_by_its_place_nor_by_tests() {
        let found = |a, apart| {
            let Ok(workspace) = Workspace::read(&tree(a, "", "")) else {
                panic!("the manifests are valid");
            };
            let findings = check_border(&workspace, "b", &[apart]);
            Vec::from_iter(findings.iter().map(ToString::to_string))
        };
        assert!(found("[dev-dependencies]\nb.workspace = true\n", "c").is_empty());
        assert_eq!(
            found("[dev-dependencies]\nc.workspace = true\n", "c"),
            ["a/Cargo.toml: its tests import c, which comes after b"]
        );
        assert_eq!(found("", "a"), ["Cargo.toml: a must come after b"]);
    }

    #[test]
    fn a_member_outside_the_plan_and_a_plan_without_its_member_are_caught() {
        let tree = Tree::of(&[
            ("Cargo.toml", "[workspace]\nmembers = ['d']\n"),
            ("d/Cargo.toml", ""),
        ]);
        assert_eq!(check_against(&tree, &TEST_PLAN).len(), 4);
    }
}
