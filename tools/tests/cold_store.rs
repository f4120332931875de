//! Tests that `quorate backup` lists, verifies and fetches the segments of an object store in a local
//! folder, and reports damage.

mod backups;

use std::path::Path;
use std::process::Output;
use std::sync::Arc;

use cold::location::Location;
use cold::manifest::{Manifest, PageSizes, Retention};
use cold::name::{ContentHash, Segment};
use cold::store::remote::Remote;
use cold::tier::{Finished, JobId, Tier, stored};
use serde_json::Value;

use crate::command_line::command;
use crate::damaged::change;
use crate::processes::output_of;

/// A Unix time in seconds that lies far in the future.
const FAR: u64 = 4_000_000_000;

/// Stores two segments of group 2 and one locked segment of group 40, and returns each segment with
/// its bytes.
fn fill(folder: &Path) -> Vec<(Segment, Vec<u8>)> {
    let mut tier = open_tier(folder);
    let mut files = Vec::new();
    for (group, nth) in [(2_u64, 0_u64), (2, 1), (40, 0)] {
        let file = format!("group {group}, segment {nth}. ")
            .repeat(9_000)
            .into_bytes();
        let segment = Segment {
            group,
            first: nth * 100 + 1,
            last: nth * 100 + 100,
            bytes: file.len() as u64,
            hash: ContentHash::of(&file),
            copy: 0,
        };
        let id = tier.upload(segment, Arc::new(file.clone()), None);
        finish(&mut tier, id.expect("idle"));
        let newest = Manifest::empty(group);
        let stay = if group == 40 {
            Retention::Locked(FAR)
        } else {
            Retention::Keep
        };
        let id = tier.publish(stored(segment, stay), newest);
        finish(&mut tier, id.expect("idle"));
        files.push((segment, file));
    }
    files
}

fn open_tier(folder: &Path) -> Tier<Remote> {
    let store = Remote::open(&Location::Folder(folder.into()), None, Arc::new(|| {}));
    Tier::new(store.expect("the folder is there"), false, 64 << 20)
}

fn finish(tier: &mut Tier<Remote>, id: JobId) -> Finished {
    loop {
        tier.turn(0, 1 << 20, &mut || 0);
        if let Some((ended, result)) = tier.next_finished() {
            assert_eq!(ended, id);
            return result.expect("a folder does not fail");
        }
        std::thread::yield_now();
    }
}

fn quorate(line: &str) -> Output {
    output_of(&mut command(line))
}

fn json(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout).expect("standard output is one JSON document")
}

/// Verifies the store of the flag `cold`, checks the exit code, and returns the report.
#[track_caller]
fn verify(cold: &str, code: i32, case: &str) -> Value {
    let output = quorate(&format!("backup verify {cold} --output json"));
    assert_eq!(output.status.code(), Some(code), "{case}: {output:?}");
    json(&output)
}

/// Downloads the segment of group 2 that holds `index`.
fn fetch(cold: &str, index: u64, to: &Path) -> Output {
    let line = format!("backup fetch {cold} --group 2 --index {index}");
    output_of(command(&line).arg("--out").arg(to))
}

/// Stores 64 segments of group 2, with one entry each, under a manifest with pages.
fn fill_pages(folder: &Path) {
    let mut tier = open_tier(folder);
    tier.allow_pages(2, PageSizes::new(16, 16));
    let mut known = Manifest::empty(2);
    for index in 1..=64_u64 {
        let file = index.to_le_bytes().to_vec();
        let segment = Segment {
            group: 2,
            first: index,
            last: index,
            bytes: 8,
            hash: ContentHash::of(&file),
            copy: 0,
        };
        let id = tier.upload(segment, Arc::new(file), None);
        finish(&mut tier, id.expect("idle"));
        let id = tier.publish(stored(segment, Retention::Keep), known);
        let Finished::Published(manifest) = finish(&mut tier, id.expect("idle")) else {
            panic!("the result is a manifest");
        };
        known = manifest;
    }
}

#[test]
fn a_manifest_with_pages_is_read_whole_and_a_lost_page_is_told() {
    let folder = tempfile::tempdir().expect("a folder");
    fill_pages(folder.path());
    let cold = format!("--cold file://{}", folder.path().display());
    assert_eq!(verify(&cold, 0, "all pages")["intact"], true);
    let pages = std::fs::read_dir(folder.path().join("v2/0000000000000002/pages"));
    let pages = pages.expect("there are pages").flatten();
    let page = pages.map(|page| page.path()).min().expect("a page");
    std::fs::remove_file(&page).expect("it is there");

    let listed = json(&quorate(&format!("backup ls {cold} --output json")));
    assert_eq!(listed["segments"].as_array().map(Vec::len), Some(64));
    let to = folder.path().join("fetched");
    fetch(&cold, 3, &to);
    assert_eq!(std::fs::read(&to).ok(), Some(3_u64.to_le_bytes().to_vec()));
    let report = verify(&cold, 3, "a lost page");
    let printed = report["manifests"][0]["object"].as_str().expect("a name");
    assert_eq!(folder.path().join(printed), page);
    assert_eq!(report["unnamed_objects"], 0);
    assert!(!page.exists(), "the commands change nothing");
}

#[test]
fn segments_are_listed_verified_and_fetched() {
    let folder = tempfile::tempdir().expect("a folder");
    let files = fill(folder.path());
    let cold = format!("--cold file://{}", folder.path().display());
    let listed = json(&quorate(&format!("backup ls {cold} --output json")));
    assert_eq!(listed["segments"].as_array().map(Vec::len), Some(3));
    assert_eq!(listed["segments"][2]["group"], 40);
    let whole = quorate(&format!("backup verify {cold}"));
    assert_eq!(whole.status.code(), Some(0));
    let printed = String::from_utf8_lossy(&whole.stdout).into_owned();
    let lock = format!("locked until {FAR}, by Quorate alone");
    assert!(printed.contains(&lock), "a folder has no locks: {printed}");
    let to = folder.path().join("fetched");
    assert_eq!(fetch(&cold, 150, &to).status.code(), Some(0));
    assert_eq!(std::fs::read(&to).ok().as_ref(), Some(&files[1].1));
    assert_ne!(
        fetch(&cold, 150, &to).status.code(),
        Some(0),
        "an existing file is not overwritten"
    );
    let none = fetch(&cold, 900, &folder.path().join("none"));
    let printed = String::from_utf8_lossy(&none.stderr).into_owned();
    assert!(
        none.status.code() == Some(1) && printed.contains("E6005"),
        "{printed}"
    );
}

/// Damages one object at a time, and checks the results of verifying, listing and fetching it.
#[test]
fn every_damage_to_a_store_is_told_with_its_object_and_what_to_do() {
    type Harm<'a> = &'a dyn Fn(&Path, &[(Segment, Vec<u8>)]);
    let path = |folder: &Path, segment: &Segment| folder.join(segment.object());

    // Each case has a name, a way to damage the first segment, and a part of the expected message.
    let segments: [(&str, Harm<'_>, &str); 7] = [
        (
            "header",
            &|folder, files| change(&path(folder, &files[0].0), |bytes| bytes[20] ^= 1),
            "head is damaged",
        ),
        (
            "content",
            &|folder, files| change(&path(folder, &files[0].0), |bytes| bytes[70_000] ^= 1),
            "damaged at byte 65536",
        ),
        (
            "cut short",
            &|folder, files| change(&path(folder, &files[0].0), |bytes| bytes.truncate(90_000)),
            "",
        ),
        (
            "empty",
            &|folder, files| change(&path(folder, &files[0].0), Vec::clear),
            "",
        ),
        (
            "missing",
            &|folder, files| {
                std::fs::remove_file(path(folder, &files[0].0)).expect("removed");
            },
            "no such object",
        ),
        (
            "a neighbour's",
            &|folder, files| {
                std::fs::copy(path(folder, &files[1].0), path(folder, &files[0].0))
                    .expect("copied");
            },
            "another file than its name says",
        ),
        (
            "another group's",
            &|folder, files| {
                std::fs::copy(path(folder, &files[2].0), path(folder, &files[0].0))
                    .expect("copied");
            },
            "another file than its name says",
        ),
    ];
    for (case, harm, expected) in segments {
        let folder = tempfile::tempdir().expect("a folder");
        let files = fill(folder.path());
        harm(folder.path(), &files);
        let cold = format!("--cold file://{}", folder.path().display());
        let report = verify(&cold, 3, case);
        let line = &report["segments"][0];
        assert_eq!(line["object"], files[0].0.object(), "{case}");
        let position = (&line["group"], &line["first"], &line["last"]);
        assert_eq!(position, (&2.into(), &1.into(), &100.into()), "{case}");
        let damage = line["damage"].as_str().expect("words");
        assert!(damage.contains(expected), "{case}: {damage}");
        assert!(
            line["what_to_do"]
                .as_str()
                .is_some_and(|words| words.contains("bring the object back"))
        );
        for sound in [1, 2] {
            assert_eq!(report["segments"][sound].get("damage"), None, "{case}");
        }
        let text = quorate(&format!("backup verify {cold}"));
        let text = String::from_utf8_lossy(&text.stdout).into_owned();
        assert!(
            text.contains(&format!("DAMAGE {}: ", files[0].0.object())),
            "{case}: {text}"
        );
        // The segment is still listed, because the manifest names it, but fetching it fails.
        assert_eq!(
            quorate(&format!("backup ls {cold}")).status.code(),
            Some(0),
            "{case}"
        );
        let to = folder.path().join("to");
        let fetched = fetch(&cold, 50, &to);
        let printed = String::from_utf8_lossy(&fetched.stderr).into_owned();
        assert!(
            fetched.status.code() == Some(3) && printed.contains("E6003"),
            "{case}: {printed}"
        );
        assert!(
            printed.contains(&files[0].0.object()) && !to.exists(),
            "{case}: {printed}"
        );
    }
}

#[test]
fn damaged_missing_and_swapped_manifests_are_told_and_the_other_groups_are_verified() {
    type Harm<'a> = &'a dyn Fn(&Path);
    let edit = |folder: &Path, number| folder.join(cold::name::edit(2, number));
    let cases: [(&str, Harm<'_>, u64, &str); 6] = [
        (
            "a flipped byte",
            &|folder| change(&edit(folder, 2), |bytes| bytes[60] ^= 1),
            2,
            "",
        ),
        (
            "cut short",
            &|folder| change(&edit(folder, 2), |bytes| bytes.truncate(bytes.len() / 2)),
            2,
            "",
        ),
        (
            "empty",
            &|folder| std::fs::write(edit(folder, 2), b"").expect("written"),
            2,
            "",
        ),
        (
            "another number's",
            &|folder| {
                std::fs::copy(edit(folder, 1), edit(folder, 2)).expect("copied");
            },
            2,
            "",
        ),
        (
            "another group's",
            &|folder| {
                std::fs::copy(folder.join(cold::name::edit(40, 1)), edit(folder, 1))
                    .expect("copied");
            },
            1,
            "",
        ),
        (
            "missing",
            &|folder| std::fs::remove_file(edit(folder, 1)).expect("removed"),
            1,
            "no such object",
        ),
    ];
    for (case, harm, number, expected) in cases {
        let folder = tempfile::tempdir().expect("a folder");
        fill(folder.path());
        harm(folder.path());
        let cold = format!("--cold file://{}", folder.path().display());
        let report = verify(&cold, 3, case);
        let line = &report["manifests"][0];
        assert_eq!(
            line["object"],
            cold::name::edit(2, number),
            "{case}: {report}"
        );
        assert_eq!(line["group"], 2, "{case}");
        let damage = line["damage"].as_str().expect("words");
        assert!(
            !damage.is_empty() && damage.contains(expected),
            "{case}: {damage}"
        );
        assert!(
            line["what_to_do"]
                .as_str()
                .is_some_and(|words| words.contains("bring the object back"))
        );
        let others = report["segments"].as_array().expect("a list");
        let others: Vec<&Value> = others.iter().filter(|one| one["group"] == 40).collect();
        assert_eq!(others.len(), 1, "{case}: {report}");
        assert_eq!(others[0].get("damage"), None, "{case}");
    }
}

#[test]
fn objects_that_no_manifest_names_are_counted_and_no_damage() {
    let folder = tempfile::tempdir().expect("a folder");
    let files = fill(folder.path());
    let stray = files[0].0.as_copy(1);
    let from = folder.path().join(files[0].0.object());
    std::fs::copy(from, folder.path().join(stray.object())).expect("copied");
    let cold = format!("--cold file://{}", folder.path().display());
    let report = verify(&cold, 0, "a stray object");
    assert_eq!(report["unnamed_objects"], 1, "{report}");
}

#[test]
fn a_place_where_nothing_is_found_is_never_called_intact() {
    let folder = tempfile::tempdir().expect("a folder");
    let cold = format!("--cold file://{}", folder.path().display());
    let report = verify(&cold, 3, "an empty store");
    assert_eq!(
        (&report["intact"], &report["empty"]),
        (&false.into(), &true.into())
    );
    for action in ["ls", "verify"] {
        let printed = quorate(&format!("backup {action} {cold}"));
        let printed = String::from_utf8_lossy(&printed.stdout).into_owned();
        let is_printed =
            printed.contains("nothing is stored here") && printed.contains("quorate status");
        assert!(is_printed && !printed.contains("intact"), "{printed}");
    }
    // Verifying a group without segments also fails when other groups have segments.
    fill(folder.path());
    let group = quorate(&format!("backup verify {cold} --group 3"));
    assert_eq!(group.status.code(), Some(3));
    verify(&cold, 0, "all groups");
}

#[test]
fn addresses_that_name_no_place_are_refused() {
    let folder = tempfile::tempdir().expect("a folder");
    let node = format!("--data-dir {}/node", folder.path().display());
    let address = crate::ports::free_address(1);
    let format = format!("format --cluster 1 --node 1 --nodes 1={address} {node}");
    assert!(quorate(&format).status.success());
    for (address, expected) in [
        ("ftp://bucket", "objects cannot be kept in ftp://"),
        ("file:///no/such/folder", "there is no folder"),
        ("s3://key:sesame@bucket/x", "credentials do not belong"),
    ] {
        // `start` skips the `file` case, because a node creates a missing folder.
        let start = (!address.starts_with("file")).then(|| format!("start --admin none {node}"));
        for verb in start.into_iter().chain(["backup ls".to_owned()]) {
            let run = quorate(&format!("{verb} --cold {address}"));
            let printed = String::from_utf8_lossy(&run.stderr).into_owned();
            assert!(
                run.status.code() == Some(2) && printed.contains("E6001"),
                "{printed}"
            );
            assert!(
                printed.contains(expected) && !printed.contains("sesame"),
                "{printed}"
            );
        }
    }
}
