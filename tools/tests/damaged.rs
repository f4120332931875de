//! Damages a real node's folder in every way, and checks that `quorate debug inspect` reports the file,
//! offset, group, entries and remedy.
//!
//! - One process writes the folder. It has two cores with one group each, snapshots, sealed
//!   segments, and a log of several segments.
//! - Each case damages its own copy of that folder, which was verified as intact before.

use std::fs;
use std::path::{Path, PathBuf};

use engine::clock::SystemClock;
use engine::{Client, GroupId};
use ledger::account::Account;
use ledger::instruction::operation;
use serde_json::Value;
use wal::Kind;
use wal::archive::{FileKind, Name};
use wal::inspect::{self, FileStatus};
use zerocopy::IntoBytes;

use crate::cluster::Cluster;
use crate::processes::{
    CLUSTER, PRODUCTION_CHAPTER_ROWS, TIMEOUT, outcome, quorate, transfers, until,
};

/// Starts a single-node cluster with two cores and two groups.
fn start(id: u64, flags: &str) -> Cluster {
    let plan = Cluster::of(1).id(id).cores(2).groups(2).flags(flags);
    plan.chapter_rows(PRODUCTION_CHAPTER_ROWS)
        .format_flags("--preallocate 16MiB")
        .started()
}

/// Sends `count` transfers to a group in one request, with ids from `first`.
fn write(client: &mut Client, group: u64, first: u128, count: u128) {
    let mut body = transfers(first, count);
    for transfer in &mut body {
        transfer.ledger = ((group + 1) as u32).into();
        // The user data is scrambled, because similar transfers are packed into very few log bytes.
        let noise = transfer
            .id
            .get()
            .wrapping_mul(0x9E37_79B9_7F4A_7C15_F39C_C060_5CED_C835);
        transfer.user_data_128 = noise.into();
        transfer.user_data_64 = ((noise >> 60) as u64).into();
    }
    let body = body.as_bytes().to_vec();
    let reply = client.request(GroupId(group), operation::CREATE_TRANSFERS, body);
    reply.expect("acknowledged in the end");
}

fn accounts(client: &mut Client, group: u64) {
    let account = |id: u128| Account::new(id, (group + 1) as u32, 1);
    let body = [account(1), account(2)].as_bytes().to_vec();
    let reply = client.request(GroupId(group), operation::CREATE_ACCOUNTS, body);
    reply.expect("acknowledged in the end");
}

/// Returns the sorted names of the files of one kind in the archive of core 0.
fn archived(dir: &Path, kind: FileKind) -> Vec<Name> {
    let entries = fs::read_dir(dir.join("core-000").join("archive"));
    let entries = entries.into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| Name::parse(entry.file_name().to_str()?));
    let mut names: Vec<Name> = names.filter(|name| name.kind == kind).collect();
    names.sort_unstable();
    names
}

/// Runs a node until its folder has files of every kind, kills the node, and returns the folder.
fn written(base: &Path) -> PathBuf {
    let flags = "--log-archive-max 1GiB --snapshot-after 2MiB --log-keep 4MiB --log-max 64MiB";
    let mut cluster = start(CLUSTER, flags);
    let dir = cluster.folder_of(0);
    let mut client = cluster.client(1);
    (0..2).for_each(|group| accounts(&mut client, group));
    let deadline = SystemClock.now().plus(TIMEOUT.as_nanos() as u64);
    let mut next = 1;
    // The test needs at least two sealed segments and a snapshot, and later entries in the log.
    while archived(&dir, FileKind::Sealed).len() < 2
        || archived(&dir, FileKind::Manifest).is_empty()
    {
        assert!(SystemClock.now() < deadline, "nothing is sealed");
        write(&mut client, 0, next, 4_000);
        next += 4_000;
    }
    for nth in 0..40 {
        write(&mut client, 0, next + nth * 5, 5);
        write(&mut client, 1, 1 + nth * 5, 5);
    }
    let archive = dir.join("core-000").join("archive");
    until("no file is in the making", || {
        let mut files = fs::read_dir(&archive).expect("an archive").flatten();
        !files.any(|file| file.path().extension().is_some())
    });
    cluster.kill(0);
    // The kernel releases the lock of a killed process's log only some time after its end.
    until("the log is unlocked", || {
        inspect::records(&cluster.path("node-1/core-000"), &mut |_| {}).is_ok()
    });
    let kept = base.join("written");
    fs::rename(dir, &kept).expect("one file system");
    kept
}

/// Copies a folder by hard links. A file of the copy must therefore be replaced, and never modified
/// in place.
fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a writable folder");
    for entry in fs::read_dir(from).expect("a folder") {
        let entry = entry.expect("an entry");
        let to = to.join(entry.file_name());
        if entry.file_type().expect("a type").is_dir() {
            copy(&entry.path(), &to);
        } else {
            fs::hard_link(entry.path(), to).expect("one file system");
        }
    }
}

/// Replaces a file by a new one with changed bytes.
pub(crate) fn change(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).expect("a file");
    change(&mut bytes);
    fs::remove_file(path).expect("it is there");
    fs::write(path, bytes).expect("written");
}

fn flip(path: &Path, offset: u64) {
    change(path, |bytes| bytes[offset as usize] ^= 0x40);
}

fn exchange(one: &Path, other: &Path) {
    let kept = one.with_extension("kept");
    fs::rename(one, &kept).expect("it is there");
    fs::rename(other, one).expect("it is there");
    fs::rename(&kept, other).expect("it is there");
}

fn run_command(arguments: &[&str]) -> (Option<i32>, String) {
    outcome(&mut quorate(arguments))
}

fn json(arguments: &[&str]) -> (Option<i32>, Value) {
    let (exit, text) = run_command(&[arguments, &["--output", "json"]].concat());
    let value = serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"));
    (exit, value)
}

/// The location of a valid entry in the log of core 0. `slot` is the number of the file, and
/// `offset` and `payload` are the offsets of the record and of its payload in that file.
#[derive(Clone, Copy, Debug)]
struct EntryLocation {
    slot: u32,
    offset: u64,
    index: u64,
    payload: u64,
}

struct WrittenFolder {
    dir: PathBuf,
    entries: Vec<EntryLocation>,
    /// The log files that are in use, in the order of their segment numbers.
    used: Vec<PathBuf>,
}

impl WrittenFolder {
    fn look(dir: PathBuf) -> Self {
        let core = dir.join("core-000");
        let mut entries = Vec::new();
        let opening = inspect::records(&core, &mut |found| {
            if found.record.kind == Kind::Entry {
                let head = found.record.head.len().next_multiple_of(8) as u64;
                entries.push(EntryLocation {
                    slot: found.slot,
                    offset: found.offset,
                    index: found.record.index,
                    payload: found.offset + 40 + head,
                });
            }
        });
        assert_eq!(opening.expect("a log").damage, []);
        let mut used: Vec<(u64, PathBuf)> = Vec::new();
        for file in inspect::files(&core).expect("files") {
            if let FileStatus::Sound { segment, .. } = file.status {
                used.push((segment, file.path));
            }
        }
        used.sort_unstable();
        let used = used.into_iter().map(|file| file.1).collect();
        Self { dir, entries, used }
    }

    /// Returns whether the log still needs the last three files in use. It finds out by damaging
    /// all headers in a copy, because `inspect` reports a damaged header only if the file is
    /// needed.
    fn is_needed(&self, base: &Path) -> bool {
        let Some(last_three) = self.used.len().checked_sub(3) else {
            return false;
        };
        let mut is_needed = false;
        with_copy(base, self, |made| {
            made.used.iter().for_each(|file| flip(file, 100));
            let dir = made.dir.display().to_string();
            let (_, text) = run_command(&["debug", "inspect", "wal", "--data-dir", &dir]);
            let is_reported = |file: &PathBuf| {
                let expected_text = format!("DAMAGE {}, offset 0, ", file.display());
                text.contains(&expected_text)
            };
            is_needed = made.used[last_three..].iter().all(is_reported);
        });
        is_needed
    }

    /// Returns the middle entry of the file `self.used[used]`, so that other entries follow it in
    /// that file.
    fn entry_in(&self, used: usize) -> EntryLocation {
        let name = self.used[used].file_name().expect("a name");
        let name = name.to_string_lossy().into_owned();
        let of_file = |location: &&EntryLocation| segment(location.slot) == name;
        let all: Vec<&EntryLocation> = self.entries.iter().filter(of_file).collect();
        *all[all.len() / 2]
    }

    /// Returns the offset of the block that holds a record, by searching backwards for a block
    /// header.
    fn block_of(&self, location: EntryLocation) -> u64 {
        let bytes = fs::read(self.log(location.slot)).expect("a file");
        let mut offset = location.offset & !4095;
        while bytes[offset as usize..][..4] != *b"QBLK" {
            offset -= 4096;
        }
        offset
    }

    fn archive_file(&self, name: Name) -> PathBuf {
        self.dir.join("core-000/archive").join(name.to_string())
    }

    fn log(&self, slot: u32) -> PathBuf {
        self.dir.join("core-000").join(segment(slot))
    }
}

fn segment(slot: u32) -> String {
    format!("segment-{slot:08}.log")
}

/// The expected report about a damaged log.
struct ExpectedDamage {
    kind: &'static str,
    file: PathBuf,
    offset: u64,
    group: Option<u64>,
    /// The indexes of the first and the last lost entry.
    entries: Option<(u64, u64)>,
}

fn check_wal(case: &str, dir: &Path, expected: &ExpectedDamage) {
    let dir = dir.display().to_string();
    let (exit, report) = json(&["debug", "inspect", "wal", "--data-dir", &dir, "--core", "0"]);
    assert_eq!(
        (exit, &report["intact"]),
        (Some(3), &Value::from(false)),
        "{case}: {report}"
    );
    let damage = report["cores"][0]["damage"].as_array().expect("a list");
    // An empty path stands for a missing segment that the report cannot attribute to a file.
    let is_nowhere = expected.file.as_os_str().is_empty();
    let file = match is_nowhere {
        true => "no file".to_owned(),
        false => expected.file.display().to_string(),
    };
    let is_it = |line: &&Value| {
        let (first, last) = expected.entries.unzip();
        line["kind"] == expected.kind
            && line["file"].as_str().unwrap_or("no file") == file
            && line["offset"] == expected.offset
            && line["group"].as_u64() == expected.group
            && line["first_index"].as_u64() == first
            && line["last_index"].as_u64() == last
    };
    let line = damage.iter().find(is_it);
    let line = line.unwrap_or_else(|| panic!("{case}: {file} at {}: {damage:#?}", expected.offset));
    let remedy = line["what_to_do"].as_str().expect("words");
    assert!(remedy.contains("start the node"), "{case}: {remedy}");
    // The text output and `inspect integrity` report the same damage.
    let (exit, text) = run_command(&["debug", "inspect", "wal", "--data-dir", &dir]);
    assert_eq!(exit, Some(3), "{case}");
    let expected_text = format!("DAMAGE {file}, offset {}, ", expected.offset);
    assert!(
        text.contains(&expected_text) && text.contains(remedy),
        "{case}: {text}"
    );
    let (exit, text) = run_command(&["debug", "inspect", "integrity", &dir]);
    assert!(
        exit == Some(3) && text.contains(&expected_text),
        "{case}: {text}"
    );
}

/// Calls `run` with a copy of the folder that it may damage, and removes the copy afterwards.
fn with_copy(base: &Path, made: &WrittenFolder, run: impl FnOnce(&WrittenFolder)) {
    let dir = base.join("copy");
    copy(&made.dir, &dir);
    let copied = WrittenFolder {
        entries: made.entries.clone(),
        used: made
            .used
            .iter()
            .map(|path| dir.join("core-000").join(path.file_name().expect("a name")))
            .collect(),
        dir: dir.clone(),
    };
    run(&copied);
    fs::remove_dir_all(dir).expect("ours");
}

fn damaged_logs(base: &Path, made: &WrittenFolder) {
    let with = |case: &str, run: &dyn Fn(&WrittenFolder) -> ExpectedDamage| {
        with_copy(base, made, |copied| {
            let expected = run(copied);
            check_wal(case, &copied.dir, &expected);
        });
    };
    let damage_of = |kind, file: &Path, offset, group, entries| ExpectedDamage {
        kind,
        file: file.to_path_buf(),
        offset,
        group,
        entries,
    };
    // The cases damage the second-to-last file, because the log still needs all its entries.
    let nth = made.used.len() - 2;
    with("a segment's header", &|made| {
        flip(&made.used[nth], 100);
        damage_of("SegmentHeader", &made.used[nth], 0, None, None)
    });
    with("a block's header", &|made| {
        let location = made.entry_in(nth);
        let (file, block) = (made.log(location.slot), made.block_of(location));
        flip(&file, block + 60);
        damage_of("Block", &file, block, None, None)
    });
    with("a record's head", &|made| {
        let location = made.entry_in(nth);
        let file = made.log(location.slot);
        flip(&file, location.offset + 41);
        damage_of("Records", &file, location.offset, None, None)
    });
    with("the entries that are missing for it", &|made| {
        let location = made.entry_in(nth);
        let file = made.log(location.slot);
        flip(&file, location.offset + 41);
        let next = made.entries.iter().find(|next| next.index > location.index);
        let next = next.expect("others follow");
        let lost = (location.index, next.index - 1);
        damage_of(
            "Gap",
            &made.log(next.slot),
            next.offset,
            Some(0),
            Some(lost),
        )
    });
    with("an entry's payload", &|made| {
        let location = made.entry_in(nth);
        let file = made.log(location.slot);
        flip(&file, location.payload + 70);
        let lost = (location.index, location.index);
        damage_of("Payload", &file, location.offset, Some(0), Some(lost))
    });
    with("a segment that is missing", &|made| {
        fs::remove_file(&made.used[nth]).expect("it is there");
        damage_of("FileMissing", &made.used[nth], 0, None, None)
    });
    with("a segment of zeros", &|made| {
        change(&made.used[nth], |bytes| bytes.fill(0));
        damage_of("SegmentMissing", Path::new(""), 0, None, None)
    });
    with("two segments under each other's names", &|made| {
        exchange(&made.used[nth - 1], &made.used[nth]);
        damage_of("SegmentHeader", &made.used[nth], 0, None, None)
    });
}

/// Checks that a torn tail does not count as damage, and that log files of another core, cluster or
/// format are refused.
fn torn_and_foreign_logs(base: &Path, made: &WrittenFolder) {
    with_copy(base, made, |made| {
        let last = *made.entries.last().expect("entries");
        let file = made.log(last.slot);
        let block = made.block_of(last) as usize;
        change(&file, |bytes| bytes[block + 512..].fill(0));
        let dir = made.dir.display().to_string();
        let (exit, report) = json(&["debug", "inspect", "wal", "--data-dir", &dir]);
        assert_eq!(
            (exit, &report["intact"]),
            (Some(0), &Value::from(true)),
            "{report}"
        );
        let torn = report["cores"][0]["torn_tail"]
            .as_str()
            .expect("it is told");
        assert_contains!(torn, &block.to_string());
        let upto = report["cores"][0]["groups"]["0"]["last_index"].as_u64();
        assert_eq!(upto, Some(last.index - 1), "{report}");
    });
    let refused = |made: &WrittenFolder, code: &str, words: &[&str]| {
        let dir = made.dir.display().to_string();
        for verb in [
            ["debug", "inspect", "wal", "--data-dir"].as_slice(),
            &["debug", "inspect", "integrity"],
        ] {
            let (exit, text) = run_command(&[verb, &[&dir]].concat());
            assert!(exit != Some(0) && text.contains(code), "{text}");
            assert!(
                words.iter().all(|word| text.contains(word)),
                "{words:?}: {text}"
            );
            assert_contains!(text, "fix ");
        }
    };
    with_copy(base, made, |made| {
        let other = made.dir.join("core-001").join(segment(0));
        exchange(&made.dir.join("core-000").join(segment(0)), &other);
        let words = [
            "core-000/segment-00000000.log",
            "offset 0",
            "core 1 of node 1",
            "is core 0",
        ];
        refused(made, "E3006", &words);
    });
    let mut stranger = start(CLUSTER + 1, "");
    let other = stranger.folder_of(0);
    until("the other node writes", || {
        let first = fs::read(other.join("core-000").join(segment(0)));
        first.is_ok_and(|bytes| bytes.starts_with(b"QUORLOG"))
    });
    stranger.kill(0);
    with_copy(base, made, |made| {
        let path = made.used[0].clone();
        let slot = path.file_name().expect("a name").to_owned();
        let foreign = fs::read(other.join("core-000").join(segment(0))).expect("a file");
        change(&path, |bytes| bytes.clone_from(&foreign));
        let name = slot.to_string_lossy().into_owned();
        let words = [name.as_str(), "of cluster 6", "of cluster 5"];
        if slot.to_str() == Some(&segment(0)) {
            refused(made, "E3006", &words);
        }
    });
    with_copy(base, made, |made| {
        change(&made.used[0], |bytes| {
            bytes[8] = 9;
            let crc = crc32fast::hash(&bytes[..12]);
            bytes[12..16].copy_from_slice(&crc.to_le_bytes());
        });
        refused(made, "E3005", &["format 9"]);
    });
}

/// Returns the damage that a report lists for one file of the archive.
fn archive_damage(report: &Value, file: &Path) -> Value {
    let file = file.display().to_string();
    let lines = report["manifests"].as_array().expect("a list").iter();
    let damage = lines.flat_map(|line| line["damage"].as_array().expect("a list"));
    let mut damage = damage.filter(|damage| damage["file"] == *file);
    damage
        .next()
        .unwrap_or_else(|| panic!("{file}: {report:#}"))
        .clone()
}

fn damaged_manifests(base: &Path, made: &WrittenFolder) {
    let name = *archived(&made.dir, FileKind::Manifest).last().expect("one");
    let dir = made.dir.display().to_string();
    let (exit, report) = json(&["debug", "inspect", "manifest", "--data-dir", &dir]);
    assert_eq!(exit, Some(0), "{report}");
    let image = Name {
        kind: FileKind::Snapshot,
        ..name
    };
    type Harm<'a> = &'a dyn Fn(&Path);
    let end = |path: &Path| fs::metadata(path).expect("a file").len();
    let cases: [(&str, Name, Harm<'_>, &str); 8] = [
        (
            "a record of the manifest",
            name,
            &|path| flip(path, 70),
            "checksum does not match",
        ),
        (
            "the manifest's digest",
            name,
            &|path| flip(path, end(path) - 3),
            "checksum does not match",
        ),
        (
            "a manifest cut short",
            name,
            &|path| change(path, |bytes| bytes.truncate(40)),
            "does not match",
        ),
        (
            "an empty manifest",
            name,
            &|path| change(path, Vec::clear),
            "checksum does not match",
        ),
        (
            "another's manifest",
            name,
            &|path| {
                let bytes = fs::read(path).expect("a file");
                let mut other = bytes[..bytes.len() - 16].to_vec();
                other[8] ^= 1;
                other.extend(xxhash_rust::xxh3::xxh3_128(&other).to_le_bytes());
                change(path, |bytes| *bytes = other);
            },
            "the manifest of another group",
        ),
        (
            "a snapshot that is corrupted",
            image,
            &|path| flip(path, end(path) / 2),
            "hash does not match",
        ),
        (
            "a snapshot cut short",
            image,
            &|path| change(path, |bytes| bytes.truncate(99)),
            "99 bytes, ",
        ),
        (
            "a snapshot that is missing",
            image,
            &|path| fs::remove_file(path).expect("there"),
            "No such file",
        ),
    ];
    for (case, name, harm, expected_text) in cases {
        with_copy(base, made, |made| {
            let path = made.archive_file(name);
            harm(&path);
            let dir = made.dir.display().to_string();
            let (exit, report) = json(&["debug", "inspect", "manifest", "--data-dir", &dir]);
            assert_eq!(exit, Some(3), "{case}: {report}");
            let damage = archive_damage(&report, &path);
            let what = damage["what"].as_str().expect("words");
            assert!(what.contains(expected_text), "{case}: {what}");
            let location = (&damage["group"], &damage["index"], &damage["offset"]);
            assert_eq!(
                location,
                (&0.into(), &name.number.into(), &0.into()),
                "{case}"
            );
            let remedy = damage["what_to_do"].as_str().expect("words");
            assert!(remedy.contains("start the node"), "{case}: {remedy}");
            for verb in [
                ["debug", "inspect", "manifest", "--data-dir"].as_slice(),
                &["debug", "inspect", "integrity"],
            ] {
                let (exit, text) = run_command(&[verb, &[&dir]].concat());
                let expected_text = format!("DAMAGE {}, offset 0: ", path.display());
                assert!(
                    exit == Some(3) && text.contains(&expected_text),
                    "{case}: {text}"
                );
            }
        });
    }
}

fn damaged_sealed_files(base: &Path, made: &WrittenFolder) {
    let names = archived(&made.dir, FileKind::Sealed);
    let (one, two) = (names[0], names[1]);
    let whole = fs::read(made.archive_file(one)).expect("a file");
    let reader = sealed::SegmentReader::open(&whole[..]).expect("it is sound");
    let (last, blocks) = (reader.last(), reader.blocks());
    let block = reader.block_bytes(blocks / 2).expect("a block");
    let block = (block.as_ptr() as usize - whole.as_ptr() as usize) as u64;
    let end = whole.len() as u64;
    type Harm<'a> = &'a dyn Fn(&Path);
    // Each case has a name, the damage to apply, and the expected part and offset in the report.
    let cases: [(&str, Harm<'_>, &str, Option<u64>); 7] = [
        ("header", &|path| flip(path, 20), "the header", Some(0)),
        (
            "payload",
            &|path| flip(path, block + 80),
            "block",
            Some(block),
        ),
        ("footer", &|path| flip(path, end - 200), "footer", None),
        ("envelope", &|path| flip(path, end - 5), "", None),
        (
            "cut short",
            &|path| change(path, |bytes| bytes.truncate(bytes.len() - 300)),
            "",
            None,
        ),
        (
            "another's",
            &|path| {
                let mut spec = sealed::SegmentSpec::new(CLUSTER.into(), 1);
                spec.codec = sealed::Codec::Plain;
                change(path, |bytes| *bytes = foreign(spec));
            },
            "the whole file",
            Some(0),
        ),
        (
            "another cluster's",
            &|path| {
                change(path, |bytes| {
                    *bytes = foreign(sealed::SegmentSpec::new(99, 0))
                });
            },
            "the whole file",
            Some(0),
        ),
    ];
    let integrity =
        |case: &str, made: &WrittenFolder, path: &Path, part: &str, offset: Option<u64>| {
            let dir = made.dir.display().to_string();
            let (exit, report) = json(&["debug", "inspect", "integrity", &dir]);
            assert_eq!(exit, Some(3), "{case}: {report}");
            let file = path.display().to_string();
            let mut damaged = report["damaged"].as_array().expect("a list").iter();
            let found = damaged.find(|one| one["file"] == *file);
            let found = found.unwrap_or_else(|| panic!("{case}: {report:#}"));
            let damage = &found["damage"][0];
            assert!(
                damage["part"].as_str().expect("words").contains(part),
                "{case}: {damage}"
            );
            if let Some(offset) = offset {
                assert_eq!(damage["offset"], offset, "{case}: {damage}");
            }
            assert!(
                damage["fix"].as_str().is_some_and(|fix| fix.len() > 20),
                "{case}: {damage}"
            );
            damage.clone()
        };
    for (case, harm, part, offset) in cases {
        with_copy(base, made, |made| {
            let path = made.archive_file(one);
            harm(&path);
            let damage = integrity(case, made, &path, part, offset);
            if case == "payload" {
                let (first, to) = (damage["first"].as_u64(), damage["last"].as_u64());
                assert!(first >= Some(1) && to <= Some(last), "{damage}");
                assert_eq!(damage["group"], 0, "{damage}");
            }
            if !case.contains("another") {
                let (exit, text) =
                    run_command(&["debug", "inspect", "segment", &path.display().to_string()]);
                assert!(exit == Some(3) && text.contains("DAMAGE"), "{case}: {text}");
            }
        });
    }
    with_copy(base, made, |made| {
        let (one, two) = (made.archive_file(one), made.archive_file(two));
        exchange(&one, &two);
        for path in [&one, &two] {
            let damage = integrity("exchanged", made, path, "the whole file", Some(0));
            let problem = damage["problem"].as_str().expect("words");
            assert_contains!(problem, "which does not match its name");
        }
    });
}

/// Builds a valid sealed segment with one entry for the cluster and group in `spec`.
fn foreign(spec: sealed::SegmentSpec) -> Vec<u8> {
    let mut writer = sealed::SegmentWriter::new(spec, 1).expect("sound settings");
    let mut file = Vec::new();
    let payload = [7; 256];
    let entry = sealed::Entry {
        index: 1,
        term: 1,
        time: 1,
        head: &[1; 48],
        payload_crc: crc32fast::hash(&payload),
        payload: &payload,
    };
    writer.append(&entry, 1 << 20, &mut file).expect("sound");
    while !writer.finish(1 << 20, &mut file).expect("an entry") {}
    file
}

#[test]
#[ignore = "slow"]
fn every_damage_to_a_nodes_folder_is_told_with_its_place_and_what_to_do() {
    let base = tempfile::tempdir().expect("a folder");
    let deadline = SystemClock.now().plus(3 * TIMEOUT.as_nanos() as u64);
    // The test needs three log files in use. How many a node has freed when it is killed depends on its
    // speed, so the setup may be repeated.
    let made = loop {
        let made = WrittenFolder::look(written(base.path()));
        if made.is_needed(base.path()) {
            break made;
        }
        assert!(SystemClock.now() < deadline, "{:?}", made.used);
        fs::remove_dir_all(made.dir).expect("ours");
    };
    let dir = made.dir.display().to_string();
    let (exit, text) = run_command(&["debug", "inspect", "integrity", &dir]);
    assert_eq!(exit, Some(0), "nothing is damaged yet: {text}");
    damaged_logs(base.path(), &made);
    torn_and_foreign_logs(base.path(), &made);
    damaged_manifests(base.path(), &made);
    damaged_sealed_files(base.path(), &made);
}
