//! Tests that a real node reports a full log, and refuses incompatible peers and data folders.

use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use engine::{ByteSize, ClientError, EngineError, FormatOptions, GroupId, Io, NodeId, format};
use net::request::Status;

use crate::counter::{READ, add, number, summing};
use crate::full_disks::fill;

fn a_log_that_may_not_grow_says_storage_full(io: Io) {
    let mut cluster = summing(io, 1, None);
    cluster.options.log_bytes_max = ByteSize(4 * cluster.layout.segment_bytes);
    cluster.start_all();
    fill(&cluster);
}

#[test]
fn a_peer_of_another_layout_is_not_let_in() {
    let mut cluster = summing(Io::Threads, 3, None);
    cluster.start_all();
    add(&mut cluster.client(), 0, 0).expect("all founders run");
    cluster.stop(3);
    let mut other = cluster.layout.clone();
    other.groups = 2;
    std::fs::remove_dir_all(cluster.dir(3)).expect("ours");
    format(&cluster.dir(3), &FormatOptions::new(other, 3)).expect("empty again");
    cluster.start(3);
    let mut client = cluster.client();
    assert_eq!(add(&mut client, 0, 5).expect("two of three agree"), 5);
    let stray = client
        .read_local(NodeId(3), GroupId(0), READ, Vec::new())
        .expect("it answers for itself");
    assert_eq!(number(&stray), 0, "nothing was replicated to it");
}

#[test]
fn a_folder_of_a_newer_format_is_refused() {
    let cluster = summing(Io::Threads, 1, None);
    let path = cluster.dir(1).join("quorate.toml");
    let text = std::fs::read_to_string(&path).expect("the description");
    let newer = text.replacen("format 1", "format 9", 1);
    assert_ne!(text, newer, "the description names its format");
    std::fs::write(&path, newer).expect("ours");
    let started = cluster.try_start(1).map(drop);
    assert!(
        matches!(started, Err(EngineError::FolderNewer { found: 9, .. })),
        "{started:?}"
    );
}

#[test]
fn a_body_that_no_frame_holds_is_refused_and_the_client_goes_on() {
    let mut cluster = summing(Io::Threads, 1, None);
    cluster.start_all();
    let mut client = cluster.client();
    let refused = client.request(GroupId(0), READ, vec![0; 8 << 20]);
    assert!(
        matches!(refused, Err(ClientError::Refused(Status::TooLarge))),
        "{refused:?}"
    );
    assert_eq!(add(&mut client, 0, 5).expect("it is small"), 5);
}

#[test]
fn other_users_lose_their_access_to_a_folder_when_it_is_formatted_or_started() {
    let mut cluster = summing(Io::Threads, 1, None);
    let dir = cluster.dir(1);
    let mode = || dir.metadata().expect("it is formatted").mode() & 0o777;
    assert_eq!(mode() & 0o007, 0);
    std::fs::set_permissions(&dir, Permissions::from_mode(0o755)).expect("ours");
    cluster.start_all();
    assert_eq!(mode(), 0o750);
}

on_both_drivers! {
    a_log_that_may_not_grow_says_storage_full
}
