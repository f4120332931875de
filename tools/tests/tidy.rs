//! Checks the conventions of the repository: imports, opening comments, unsafe code, names,
//! function lengths, leftovers and links.
//!
//! Each rule is a function that takes the repository's files and returns its violations, called
//! findings. A rule has its own file under `tidy/`, with tests that give it bad samples to catch.
//! `tidy/exceptions.txt` lists every exception with a reason, and an exception that is not needed
//! is a finding too.

mod captions;
mod exceptions;
mod floors;
mod folders;
mod links;
mod names;
mod reads;
mod signatures;
mod sizes;
mod tokens;
mod tree;
mod unsafety;
mod words;

use exceptions::Exceptions;
use tree::{Finding, Tree};

fn assert_tidy(findings: &[Finding]) {
    let listing: String = findings
        .iter()
        .map(|finding| format!("\n  {finding}"))
        .collect();
    assert!(findings.is_empty(), "{} findings:{listing}", findings.len());
}

fn exceptions() -> Exceptions {
    Exceptions::parse(include_str!("tidy/exceptions.txt"))
        .expect("tidy/exceptions.txt is well formed")
}

#[test]
fn no_import_goes_upward() {
    assert_tidy(&floors::check(&Tree::read()));
    assert_tidy(&folders::check(&Tree::read()));
}

#[test]
fn every_file_opens_with_its_caption() {
    assert_tidy(&captions::check(&Tree::read()));
}

#[test]
fn unsafe_lives_in_named_files_and_says_why_it_is_sound() {
    assert_tidy(&unsafety::check(&Tree::read(), &exceptions()));
}

#[test]
fn no_file_is_read_without_a_limit() {
    assert_tidy(&reads::check(&Tree::read(), &exceptions()));
}

#[test]
fn no_name_is_a_catch_all() {
    assert_tidy(&names::check(&Tree::read()));
}

#[test]
fn long_files_and_functions_are_listed_with_a_reason() {
    assert_tidy(&sizes::check(&Tree::read(), &exceptions()));
}

#[test]
fn parameters_have_names_and_the_central_types_have_few_methods() {
    assert_tidy(&signatures::check(&Tree::read()));
}

#[test]
fn nothing_unfinished_and_nothing_printed_by_libraries() {
    assert_tidy(&tokens::check(&Tree::read()));
}

#[test]
fn no_word_belongs_to_the_workshop() {
    assert_tidy(&words::check(&Tree::read()));
}

#[test]
fn links_resolve_and_every_crate_is_documented() {
    assert_tidy(&links::check(&Tree::read()));
}
