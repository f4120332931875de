//! Determines the commit that is being built, for `--version` and for reports.
//!
//! - The commit is read from the files in `.git`, so git need not be installed. A build outside a
//!   repository works too, and reports no commit.
//! - The environment variable `QUORATE_COMMIT` takes precedence, because packages are often built
//!   outside the repository.

use std::fs;
use std::path::{Path, PathBuf};

/// The number of hexadecimal digits to which a commit hash is shortened.
const LETTERS: usize = 12;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=QUORATE_COMMIT");
    let version = std::env::var("CARGO_PKG_VERSION").expect("cargo sets it");
    let told = std::env::var("QUORATE_COMMIT").ok();
    let told = told.filter(|told| !told.trim().is_empty());
    let source = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR").expect("cargo sets it"));
    let version = match told.or_else(|| commit_of(&source)) {
        Some(commit) => {
            let commit = commit.trim();
            let short = commit.get(..LETTERS).unwrap_or(commit);
            println!("cargo::rustc-env=QUORATE_COMMIT={short}");
            format!("{version} ({short})")
        }
        None => version,
    };
    println!("cargo::rustc-env=QUORATE_VERSION={version}");
}

/// Returns the commit of the checkout that contains `source`, and makes Cargo rerun this script
/// when it changes.
fn commit_of(source: &Path) -> Option<String> {
    // Only the workspace root is searched, because a copy of the source may lie inside another
    // project's repository.
    let git = source.parent()?.join(".git");
    let git = if git.is_file() {
        // In a linked worktree, `.git` is a file that names the worktree's git directory.
        let text = fs::read_to_string(&git).ok()?;
        git.parent()?.join(text.strip_prefix("gitdir:")?.trim())
    } else {
        git
    };
    // All worktrees share their refs, which are in the common directory.
    let common = fs::read_to_string(git.join("commondir"));
    let common = common.map_or_else(|_| git.clone(), |path| git.join(path.trim()));
    // The reflog, if there is one, changes whenever `HEAD` moves.
    for watched in ["HEAD", "logs/HEAD"] {
        watch(&git.join(watched));
    }
    let head = fs::read_to_string(git.join("HEAD")).ok()?;
    let Some(name) = head.strip_prefix("ref:").map(str::trim) else {
        return Some(head);
    };
    watch(&common.join(name));
    if let Ok(commit) = fs::read_to_string(common.join(name)) {
        return Some(commit);
    }
    let packed = common.join("packed-refs");
    watch(&packed);
    let packed = fs::read_to_string(packed).ok()?;
    let commit = packed.lines().find_map(|line| {
        let (commit, packed) = line.split_once(' ')?;
        (packed == name).then_some(commit)
    });
    commit.map(str::to_owned)
}

/// Makes Cargo watch a file if it exists. Watching a missing file would rerun this script on every
/// build.
fn watch(path: &Path) {
    if path.exists() {
        println!("cargo::rerun-if-changed={}", path.display());
    }
}
