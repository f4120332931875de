//! Tests the embedded server: its folder, its stop, and the typed changes of its ledger.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use engine::changes::ChangesError;
use engine::config::ConfigError;
use engine::{Account, ChangeKind, EngineError, GroupId, Layout, NodeAddress, Server, Transfer};

use crate::cluster::quick_options;

fn start(folder: &Path, layout: &Layout) -> Result<Server, EngineError> {
    Server::builder(folder)
        .format_if_new(layout.clone(), 1)
        .configure(|options| *options = quick_options(options.io))
        .start()
}

/// Starts a new server with the accounts 1 and 2, and makes and posts a pending transfer of this amount.
fn paid(folder: &Path, amount: u128) -> Server {
    let layout = Layout::single_node(8, crate::ports::free_address(1), 1);
    let server = start(folder, &layout).expect("it starts");
    let client = server.client().expect("a client");
    let accounts = client.create_accounts(&[1, 2].map(|id| Account::new(id, 840, 1)));
    accounts.expect("sent").wait().expect("answered");
    let reservation = Transfer::new(1, 840, 1)
        .between(1, 2)
        .with_amount(amount)
        .pending(0);
    let results = client.create_transfers(&[reservation, Transfer::new(2, 840, 1).posting(1)]);
    let results = results.expect("sent").wait().expect("answered");
    assert!(results.iter().all(|result| result.is_created()));
    server
}

#[test]
fn a_server_keeps_its_folder_and_refuses_that_of_another_cluster() {
    let folder = tempfile::tempdir().expect("a folder");
    // Create the files that an interrupted formatting of the folder leaves behind.
    std::fs::create_dir(folder.path().join("core-000")).expect("room");
    for name in ["LOCK", "quorate.toml.formatting"] {
        std::fs::write(folder.path().join(name), "").expect("room");
    }
    let mut layout = paid(folder.path(), 10).layout().clone();
    let server = start(folder.path(), &layout).expect("dropping has stopped the first one");
    let client = server.client().expect("a client");
    let found = client.lookup_accounts(&[2]);
    assert_eq!(
        found.expect("sent").wait().expect("answered")[0].credits_posted,
        10
    );
    assert!(server.stopper().stop());
    server.wait().expect("it ends without an error");
    layout.cluster = 9;
    let refused = start(folder.path(), &layout);
    assert!(
        matches!(refused, Err(EngineError::WrongCluster { found: 8, .. })),
        "{refused:?}"
    );
    std::fs::remove_file(folder.path().join("quorate.toml")).expect("it is ours");
    let refused = start(folder.path(), &layout);
    assert!(
        matches!(refused, Err(EngineError::FolderNotEmpty { .. })),
        "{refused:?}"
    );
}

fn assert_closed_to_others(path: &Path) {
    let mode = path.metadata().expect("it is there").mode();
    assert_eq!(mode & 0o007, 0, "{}: {mode:o}", path.display());
    for entry in path.read_dir().into_iter().flatten().flatten() {
        assert_closed_to_others(&entry.path());
    }
}

#[test]
fn a_server_creates_nothing_that_other_users_may_read() {
    let base = tempfile::tempdir().expect("a folder");
    // With the usual umask of 022, other users could read all of these files.
    let server = paid(&base.path().join("bank/ledger"), 10);
    server.stop().expect("it ends without an error");
    assert_closed_to_others(&base.path().join("bank"));
}

#[test]
fn a_reader_of_changes_continues_at_its_cursor_and_notices_another_history() {
    let folders = [(); 2].map(|()| tempfile::tempdir().expect("a folder"));
    let server = paid(folders[0].path(), 10);
    let mut reader = server.group_client();
    let all = reader.changes(GroupId(0), None).expect("the changes");
    let kinds: Vec<_> = all.iter().map(|(change, _)| change.event.kind()).collect();
    assert_eq!(kinds, [Some(ChangeKind::Pending), Some(ChangeKind::Posted)]);
    let mut after = |at: usize| {
        reader
            .changes(GroupId(0), Some(all[at].1))
            .expect("the changes")
    };
    assert_eq!((after(0), after(1)), (vec![all[1]], vec![]));

    let other = paid(folders[1].path(), 11);
    let refused = other.group_client().changes(GroupId(0), Some(all[0].1));
    assert!(
        matches!(refused, Err(ChangesError::UnknownCursor(_))),
        "{refused:?}"
    );
}

#[test]
fn more_founders_than_a_group_has_voters_are_refused_before_anything_is_written() {
    let folder = tempfile::tempdir().expect("a folder");
    let node = |id: u32| NodeAddress {
        id,
        address: ([127, 0, 0, 1], 4000 + id as u16).into(),
    };
    let layout = Layout::new(8, (1..=16).map(node).collect(), 1, 1);
    let refused = start(folder.path(), &layout);
    let is_named = |error: &ConfigError| {
        matches!(
            error,
            ConfigError::OutOfRange {
                value: 16,
                max: 15,
                ..
            }
        )
    };
    assert!(
        matches!(&refused, Err(EngineError::Config(error)) if is_named(error)),
        "{refused:?}"
    );
    assert_eq!(folder.path().read_dir().expect("the folder").count(), 0);
}
