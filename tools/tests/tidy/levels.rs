//! Checks that product code tests the fields of `Features` instead of comparing a group's format level
//! with a constant.
//!
//! Two variable levels may be compared, as in the code that raises a group's level.

use proc_macro2::Span;
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{BinOp, ExprBinary, ExprRange};

use super::reads::is_product;
use super::tree::{Finding, Tree};

/// Parts of the paths that may compare levels: the old protocols, the files that define and negotiate
/// levels, and the codecs of log entries and of the handshake.
const EXEMPT: [&str; 4] = ["/legacy", "/levels.rs", "/group/entry.rs", "net/src/"];

pub(crate) fn check(tree: &Tree) -> Vec<Finding> {
    let is_checked = |path: &str| is_product(path) && !EXEMPT.iter().any(|it| path.contains(it));
    let mut findings = Vec::new();
    for source in tree.rust().filter(|source| is_checked(&source.path)) {
        let what = "compares a level; test a field of `raft::levels::Features`";
        let lines = comparisons(&source.text).into_iter();
        findings.extend(lines.map(|line| Finding::new(&source.path, line, what)));
    }
    findings
}

/// Returns the lines that compare a level with a fixed one.
fn comparisons(text: &str) -> Vec<usize> {
    let mut found = Comparisons(Vec::new());
    if let Ok(file) = syn::parse_file(text) {
        found.visit_file(&file);
    }
    found.0
}

struct Comparisons(Vec<usize>);

fn words(span: Span) -> Vec<String> {
    let text = span.source_text().unwrap_or_default();
    let words = text.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
    Vec::from_iter(words.filter(|word| !word.is_empty()).map(str::to_owned))
}

fn names_a_level(span: Span) -> bool {
    let is_level = |word: &String| word.ends_with("_LEVEL") || word.starts_with("LEVEL_OF_");
    words(span).iter().any(is_level)
}

impl Visit<'_> for Comparisons {
    fn visit_expr_binary(&mut self, binary: &ExprBinary) {
        use BinOp::{Eq, Ge, Gt, Le, Lt, Ne};
        if matches!(binary.op, Eq(_) | Ne(_) | Lt(_) | Le(_) | Gt(_) | Ge(_)) {
            let last = |span| words(span).pop().unwrap_or_default();
            let mut ends = [binary.left.span(), binary.right.span()].map(last);
            ends.sort();
            let has_number = ends[0].parse::<u8>().is_ok() && ends[1] == "level";
            if has_number || names_a_level(binary.span()) {
                self.0.push(binary.op.span().start().line);
            }
        }
        visit::visit_expr_binary(self, binary);
    }

    fn visit_expr_range(&mut self, range: &ExprRange) {
        if names_a_level(range.span()) {
            self.0.push(range.span().start().line);
        }
        visit::visit_expr_range(self, range);
    }
}

#[test]
fn comparisons_with_fixed_levels_are_caught_and_others_not() {
    let caught = |body: &str| comparisons(&format!("fn a() {{ {body}; }}")).len();
    assert_eq!(caught("a && self.level() < u64::from(BACKUP_LEVEL)"), 1);
    assert_eq!(caught("peer.level != Some(0) || 4 < level"), 2);
    assert_eq!(caught("match a { LEVEL_OF_MEMBERS.. => {} }"), 1);
    assert_eq!(caught("target.level < level"), 0);
    assert_eq!(caught("Features::of(peer.level).relay && count > 0"), 0);
}
