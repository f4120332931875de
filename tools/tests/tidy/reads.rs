//! Checks that the product reads no file into memory without a limit of size.
//!
//! `wal::whole_file::read` takes a limit, and so does a reader with `take`. A literal path in `/proc`
//! or `/sys` needs no limit, because the kernel makes these files.

use proc_macro2::Span;
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{Attribute, Expr, ExprCall, ExprMethodCall, ItemFn, ItemMod};

use super::exceptions::{Exceptions, Subject};
use super::tree::{Finding, Tree};

pub(crate) fn check(tree: &Tree, exceptions: &Exceptions) -> Vec<Finding> {
    let (mut findings, mut needed) = (Vec::new(), Vec::new());
    for source in tree.rust().filter(|source| is_product(&source.path)) {
        let (subject, lines) = (Subject::Read(source.path.clone()), unlimited(&source.text));
        if !exceptions.allows(&subject) {
            let what = "reads a whole file without a limit; use `wal::whole_file::read`";
            findings.extend(
                lines
                    .iter()
                    .map(|line| Finding::new(&source.path, *line, what)),
            );
        }
        needed.extend((!lines.is_empty()).then_some(subject));
    }
    findings.extend(exceptions.stale(&needed, |row| matches!(row, Subject::Read(_))));
    findings
}

pub(crate) fn is_product(path: &str) -> bool {
    let has = |name: &str| path.split('/').any(|part| part == name);
    has("src") && !has("official") && !has("tests") && !has("tests.rs")
}

/// Returns the lines with reads that have no limit, outside of tests.
fn unlimited(text: &str) -> Vec<usize> {
    let mut reads = Reads(Vec::new());
    if let Ok(file) = syn::parse_file(text) {
        reads.visit_file(&file);
    }
    reads.0
}

struct Reads(Vec<usize>);

fn written(span: Span) -> String {
    span.source_text().unwrap_or_default()
}

fn is_test(attributes: &[Attribute]) -> bool {
    let is_test_attribute = |text: String| text == "#[test]" || text == "#[cfg(test)]";
    attributes
        .iter()
        .any(|it| is_test_attribute(written(it.span())))
}

impl Visit<'_> for Reads {
    fn visit_item_mod(&mut self, module: &ItemMod) {
        if !is_test(&module.attrs) {
            visit::visit_item_mod(self, module);
        }
    }

    fn visit_item_fn(&mut self, function: &ItemFn) {
        if !is_test(&function.attrs) {
            visit::visit_item_fn(self, function);
        }
    }

    fn visit_expr_call(&mut self, call: &ExprCall) {
        if let Expr::Path(function) = &*call.func
            && let [.., module, name] = Vec::from_iter(&function.path.segments)[..]
            && (name.ident == "read_to_string" || (module.ident == "fs" && name.ident == "read"))
        {
            let path = written(call.args.span());
            if !path.contains("\"/proc/") && !path.contains("\"/sys/") {
                self.0.push(name.ident.span().start().line);
            }
        }
        visit::visit_expr_call(self, call);
    }

    fn visit_expr_method_call(&mut self, call: &ExprMethodCall) {
        let reads_all = call.method == "read_to_end" || call.method == "read_to_string";
        if reads_all && call.args.len() == 1 && !written(call.receiver.span()).contains(".take(") {
            self.0.push(call.method.span().start().line);
        }
        visit::visit_expr_method_call(self, call);
    }
}

#[test]
fn reads_without_a_limit_are_caught_and_others_not() {
    let caught = |body: &str| unlimited(&format!("fn a() {{ {body}; }}")).len();
    assert_eq!(caught("std::fs::read(path)"), 1);
    assert_eq!(caught("b(|| fs::read_to_string(path)?.trim())"), 1);
    assert_eq!(caught("File::open(path)?.read_to_end(&mut bytes)"), 1);
    assert_eq!(caught("file.take(9).read_to_end(&mut bytes)"), 0);
    assert_eq!(caught("whole_file::read(path, 9)"), 0);
    assert_eq!(caught("fs::read(format!(\"/proc/{pid}/stat\"))"), 0);
    assert_eq!(caught("#[test] fn b() { fs::read(path); }"), 0);
}
