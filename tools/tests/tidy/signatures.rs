//! Checks that private functions name their parameters, and that the two central types stay small.

use std::collections::BTreeMap;

use syn::visit::Visit;

use super::sizes::type_name;
use super::tree::{Finding, Tree};

/// The types that tend to collect every new feature, each with its folder, its name and its maximum number of methods.
const METHODS_MAX: [(&str, &str, usize); 2] = [
    ("engine/shard/src/", "Shard", 79),
    ("engine/src/service/", "Coordinator", 49),
];

pub(crate) fn check(tree: &Tree) -> Vec<Finding> {
    let (mut findings, mut methods) = (Vec::new(), [0; METHODS_MAX.len()]);
    for source in tree.rust() {
        // Skip a file that cannot be parsed. The check of function sizes reports it.
        let Ok(file) = syn::parse_file(&source.text) else {
            continue;
        };
        let mut signatures = Signatures::default();
        signatures.visit_file(&file);
        findings.extend(signatures.lines_with_tuples.into_iter().map(|line| {
            let what = "a parameter is a tuple pattern; use separate parameters or a struct";
            Finding::new(&source.path, line, what)
        }));
        for (count, (folder, name, _)) in methods.iter_mut().zip(METHODS_MAX) {
            if source.path.starts_with(folder) {
                *count += signatures.methods.get(name).unwrap_or(&0);
            }
        }
    }
    for (count, (folder, name, most)) in methods.into_iter().zip(METHODS_MAX) {
        if count > most {
            let what = format!("`{name}` has {count} methods; move some to the part that they use");
            findings.push(Finding::new(folder, 0, what));
        }
    }
    findings
}

#[derive(Default)]
struct Signatures {
    lines_with_tuples: Vec<usize>,
    /// The number of functions with a `self` in each type's inherent `impl` blocks.
    methods: BTreeMap<String, usize>,
}

impl Signatures {
    fn check_parameters(&mut self, visibility: &syn::Visibility, signature: &syn::Signature) {
        let is_tuple = |input: &syn::FnArg| match input {
            syn::FnArg::Typed(typed) => matches!(*typed.pat, syn::Pat::Tuple(_)),
            syn::FnArg::Receiver(_) => false,
        };
        // Other programs may call a public function, so its parameters are not changed for tidiness.
        let is_public = matches!(visibility, syn::Visibility::Public(_));
        if !is_public && signature.inputs.iter().any(is_tuple) {
            let line = signature.fn_token.span.start().line;
            self.lines_with_tuples.push(line);
        }
    }
}

impl<'ast> Visit<'ast> for Signatures {
    fn visit_item_fn(&mut self, item: &'ast syn::ItemFn) {
        self.check_parameters(&item.vis, &item.sig);
        syn::visit::visit_item_fn(self, item);
    }

    fn visit_item_impl(&mut self, block: &'ast syn::ItemImpl) {
        for item in block.items.iter().filter(|_| block.trait_.is_none()) {
            if let syn::ImplItem::Fn(function) = item {
                self.check_parameters(&function.vis, &function.sig);
                *self.methods.entry(type_name(&block.self_ty)).or_default() +=
                    usize::from(function.sig.receiver().is_some());
            }
        }
        syn::visit::visit_item_impl(self, block);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tuple_pattern_is_caught_in_private_functions_only() {
        let text = "fn a((b, c): (u8, u8)) {}\nimpl D {\npub fn e((f, g): (u8, u8)) {}\npub(crate) fn h(&self, (i, j): (u8, u8)) {}\n}\n";
        let findings = check(&Tree::of(&[("a.rs", text)]));
        assert_eq!(Vec::from_iter(findings.iter().map(|one| one.line)), [1, 4]);
    }

    #[test]
    fn methods_are_counted_over_all_files_of_a_type() {
        let methods = |count| format!("impl<M> Shard<M> {{ {} }}", "fn a(&self) {}".repeat(count));
        let findings = |count| {
            check(&Tree::of(&[
                ("engine/shard/src/a.rs", &methods(40)),
                ("engine/shard/src/b.rs", &methods(count)),
            ]))
        };
        assert_eq!(findings(39), []);
        assert_eq!(findings(40).len(), 1);
    }
}
