//! Checks the layering of the large crates: a folder may import only from the folders of lower layers.
//!
//! A file outside any folder counts as a folder of its own.

use std::collections::BTreeSet;

use syn::visit::Visit;
use syn::{Attribute, Item, ItemUse, Path, UseTree};

use super::tree::{Finding, Tree};

/// The layers of one crate.
struct Layers {
    root: &'static str,
    /// The folders, from the lowest to the highest, with spaces between them.
    order: &'static str,
    /// True if unit tests may import from any folder, for example to build a complete ledger.
    exempts_tests: bool,
}

const CRATES: [Layers; 5] = [
    Layers {
        root: "engine/shard/src/",
        order: "limits operations bucket clock founding setup mutants io group metrics peers turn context \
                log_archive snapshot log_space shard recovery fuzz",
        exempts_tests: false,
    },
    Layers {
        root: "engine/ledger/src/",
        order: "records memory chapter volumes tables execute query replay persist operations instruction seen \
                ledger commands long_books",
        exempts_tests: true,
    },
    Layers {
        root: "engine/node/src/",
        order: "config telemetry network runtime storage client restore_points node supervisor restore",
        exempts_tests: true,
    },
    Layers {
        root: "engine/src/",
        order: "service server",
        exempts_tests: true,
    },
    Layers {
        root: "bench/src/",
        order: "basics measurement nodes testbed driver generator throughput analysis scenarios",
        exempts_tests: true,
    },
];

pub(crate) fn check(tree: &Tree) -> Vec<Finding> {
    let findings = CRATES.iter().map(|layers| check_against(tree, layers));
    findings.flatten().collect()
}

fn check_against(tree: &Tree, layers: &Layers) -> Vec<Finding> {
    let mut findings = Vec::new();
    let position = |folder: &str| layers.order.split(' ').position(|one| one == folder);
    for source in tree.rust() {
        let Some(within) = source.path.strip_prefix(layers.root) else {
            continue;
        };
        let folder = folder_of(within);
        if folder == "lib" {
            continue;
        }
        let mut imports = Imports {
            folders: BTreeSet::new(),
            skips_tests: layers.exempts_tests,
        };
        if let Ok(file) = syn::parse_file(&source.text) {
            imports.visit_file(&file);
        }
        let floor = position(folder);
        for import in &imports.folders {
            let below = position(import);
            if floor.is_none() || below.is_none() || below > floor {
                let what = format!("imports upward: {import} (tidy/folders.rs)");
                findings.push(Finding::new(&source.path, 0, what));
            }
        }
    }
    findings
}

/// Returns the top-level folder of `path`, or the file's name without `.rs` if it is in no folder.
fn folder_of(path: &str) -> &str {
    let first = path.split('/').next().unwrap_or(path);
    first.strip_suffix(".rs").unwrap_or(first)
}

/// A visitor that collects the names that follow `crate::`, in `use` items and in other paths.
struct Imports {
    folders: BTreeSet<String>,
    skips_tests: bool,
}

impl Imports {
    fn add(&mut self, tree: &UseTree) {
        match tree {
            UseTree::Path(path) => _ = self.folders.insert(path.ident.to_string()),
            UseTree::Name(name) => _ = self.folders.insert(name.ident.to_string()),
            UseTree::Rename(rename) => _ = self.folders.insert(rename.ident.to_string()),
            UseTree::Group(group) => group.items.iter().for_each(|item| self.add(item)),
            UseTree::Glob(_) => _ = self.folders.insert("*".to_owned()),
        }
    }
}

impl<'ast> Visit<'ast> for Imports {
    fn visit_item(&mut self, item: &'ast Item) {
        let is_test = |attribute: &Attribute| {
            let condition = attribute.parse_args::<Path>();
            attribute.path().is_ident("test") || condition.is_ok_and(|path| path.is_ident("test"))
        };
        let attributes = match item {
            Item::Mod(module) => &module.attrs[..],
            Item::Fn(function) => &function.attrs,
            _ => &[],
        };
        if !(self.skips_tests && attributes.iter().any(is_test)) {
            syn::visit::visit_item(self, item);
        }
    }

    fn visit_item_use(&mut self, item: &'ast ItemUse) {
        if let UseTree::Path(path) = &item.tree
            && path.ident == "crate"
        {
            self.add(&path.tree);
        }
    }

    fn visit_path(&mut self, path: &'ast Path) {
        let mut parts = path.segments.iter();
        if parts.next().is_some_and(|part| part.ident == "crate")
            && let Some(folder) = parts.next()
        {
            self.folders.insert(folder.ident.to_string());
        }
        syn::visit::visit_path(self, path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(path: &str, text: &str) -> usize {
        let layers = Layers {
            root: "",
            order: "ground upper",
            exempts_tests: true,
        };
        check_against(&Tree::of(&[(path, text)]), &layers).len()
    }

    #[test]
    fn imports_from_above_are_caught() {
        let up = "use crate::upper::A;";
        assert_eq!(findings("ground/a.rs", up), 1);
        assert_eq!(findings("ground.rs", up), 1);
        assert_eq!(findings("upper/a.rs", up), 0);
        assert_eq!(findings("upper/a.rs", "use crate::ground::{A, B};"), 0);
        assert_eq!(findings("ground.rs", "fn a() { crate::upper::a() }"), 1);
        assert_eq!(findings("ground.rs", "use crate::{ground, upper};"), 1);
        assert_eq!(findings("ground.rs", "mod a { use crate::upper; }"), 1);
        assert_eq!(
            findings("ground.rs", "#[cfg(test)] mod a { use crate::upper; }"),
            0
        );
    }

    #[test]
    fn folders_without_a_floor_are_caught() {
        assert_eq!(findings("upper.rs", "use crate::other::A;"), 1);
        assert_eq!(findings("other.rs", "use crate::ground::A;"), 1);
    }
}
