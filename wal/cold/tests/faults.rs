//! Tests that no data is lost or corrupted when the store is busy or slow, loses responses, damages
//! reads or returns stale listings.

use std::task::Poll;

use cold::jobs::JobError;
use cold::jobs::publish::Change;
use cold::jobs::upload::{Resume, UploadPlan};
use cold::name::Segment;
use cold::object::ObjectError;
use cold::store::memory::{Faults, Memory};
use cold::store::{Outcome, StoreError, Task};
use cold::store_port::StorePort;
use cold::tier::TierBusy;
use foundation::executor::Shared;

use crate::driving::{Driven, file, key_provider, perform, seeded_random, segment_of};

const EVERYTHING: Faults = Faults {
    unavailable: 40,
    lost_answer: 40,
    lost_task: 20,
    truncated: 20,
    flipped: 10,
    stale_listing: 60,
    lost_upload: 10,
    slow: 3,
};

#[test]
fn what_is_offloaded_under_faults_comes_back() {
    let (mut offloaded, mut injected, mut given_up) = (0, 0, 0);
    for seed in 0..50 {
        let is_secret = seed % 2 == 0;
        let store =
            Memory::with_faults(EVERYTHING, seeded_random(seed)).with_keeper(key_provider(&[1]));
        let mut driven = Driven::new(store, is_secret, seed + 1);
        let mut done = Vec::new();
        for nth in 0..6 {
            match driven.try_offload(nth, 150_000 + nth as usize) {
                Ok(segment) => done.push((nth, segment)),
                // A reported failure is acceptable, because a real caller would try again later.
                Err(_) => given_up += 1,
            }
        }
        driven.tier.store().set_faults(Faults::default());
        let manifest = driven.publish(Change::Read);
        let manifest = manifest.unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        for (nth, segment) in done {
            offloaded += 1;
            assert!(manifest.names(&segment), "seed {seed}: {nth} is named");
            let (_, content) = file(nth, 150_000 + nth as usize);
            assert_eq!(driven.fetch(segment).as_ref(), Ok(&*content), "seed {seed}");
        }
        injected += driven.tier.store().faults_injected;
    }
    println!("{offloaded} segments offloaded, {given_up} given up, {injected} faults injected");
    assert!(
        injected > 1_000 && offloaded > 200,
        "the faults are not idle, and not the end"
    );
}

#[test]
fn what_is_corrupted_in_the_store_is_found_and_never_handed_over() {
    let mut driven = Driven::new(Memory::new(), false, 1);
    let segment = driven.offload(1, 100_000);
    driven
        .tier
        .store()
        .damage(&segment.object(), |bytes| bytes[70_000] ^= 1);
    assert_eq!(
        driven.fetch(segment),
        Err(JobError::Object {
            name: segment.object(),
            error: ObjectError::Chunk { at: 65_536 },
        })
    );
    driven
        .tier
        .store()
        .damage(&segment.object(), |bytes| bytes.truncate(300));
    assert!(matches!(
        driven.fetch(segment),
        Err(JobError::Object {
            error: ObjectError::Length { .. },
            ..
        })
    ));
    let (missing, _) = file(9, 10);
    assert_eq!(
        driven.fetch(missing),
        Err(JobError::Store(StoreError::NotFound))
    );
}

/// Runs an upload, and lets `answer` perform its tasks. If `answer` returns `None`, this function returns `None` at
/// once, as if the process had been killed.
fn run_upload(
    plan: UploadPlan,
    progress: &Shared<Option<Resume>>,
    mut answer: impl FnMut(Task) -> Option<Result<Outcome, StoreError>>,
) -> Option<Result<Segment, JobError>> {
    let port = StorePort::new(1);
    let mut upload = Box::pin(plan.run(port.clone(), progress.clone()));
    loop {
        if let Poll::Ready(result) = port.poll(upload.as_mut(), 0, 1 << 20) {
            return Some(result);
        }
        let mut tasks = Vec::new();
        port.submit(|token, task| {
            tasks.push((token, task));
            Ok(())
        });
        for (token, task) in tasks {
            port.answer(token, answer(task)?);
        }
    }
}

#[test]
fn an_upload_in_parts_is_resumed_where_it_stopped() {
    let (segment, content) = file(3, 1_000_000);
    let mut store = Memory::new().with_keeper(key_provider(&[1]));
    let mut parts_sent = 0;
    let progress = Shared::default();
    // The process is killed repeatedly, and each successor continues from the saved state.
    for life in 0.. {
        let plan = UploadPlan::new(segment, content.clone(), true).with_sizes(100_000, 200_000);
        let mut answers = 0;
        let uploaded = run_upload(plan, &progress, |task| {
            // Three responses are enough to get the data key and to make a little progress.
            answers += 1;
            (answers <= 3 || life >= 6).then(|| {
                parts_sent += u32::from(matches!(task, Task::Part { .. }));
                perform(&mut store, task)
            })
        });
        if let Some(result) = uploaded {
            assert_eq!(result, Ok(segment));
            assert!(life >= 4, "it died before");
            break;
        }
    }
    assert_eq!(parts_sent, 6, "no part is sent twice");
    let mut driven = Driven::new(store, true, 1);
    assert_eq!(driven.fetch(segment).as_ref(), Ok(&*content));
}

#[test]
fn an_answer_lost_after_completing_is_no_second_upload() {
    let (segment, content) = file(3, 300_000);
    let mut store = Memory::new();
    let plan = UploadPlan::new(segment, content, false).with_sizes(1_000, 100_000);
    let mut completions = 0;
    let uploaded = run_upload(plan, &Shared::default(), |task| {
        let mut result = perform(&mut store, task.clone());
        if matches!(task, Task::Complete { .. }) {
            // Simulate a lost response to the completion. The request is then repeated, when the multipart upload no
            // longer exists.
            completions += 1;
            result = perform(&mut store, task);
            assert_eq!(result, Err(StoreError::NotFound));
        }
        Some(result)
    });
    assert_eq!(uploaded, Some(Ok(segment)));
    assert_eq!(completions, 1);
}

#[test]
fn files_that_are_not_what_is_said_and_too_many_jobs_are_refused() {
    let (segment, content) = file(1, 1_000);
    let mut shorter = content.to_vec();
    shorter.pop();
    let mut driven = Driven::new(Memory::new(), false, 1);
    let id = driven
        .tier
        .upload(segment, std::sync::Arc::new(shorter), None)
        .expect("idle");
    assert!(matches!(
        driven.finish(id),
        Err(JobError::Object {
            error: ObjectError::Length { .. },
            ..
        })
    ));
    let mut changed = content.to_vec();
    changed[5] ^= 1;
    let id = driven
        .tier
        .upload(segment, std::sync::Arc::new(changed), None)
        .expect("idle");
    assert!(
        matches!(
            driven.finish(id),
            Err(JobError::Object {
                error: ObjectError::Hash,
                ..
            })
        ),
        "what is read back is compared with the hash that was promised"
    );
    for _ in 0..cold::tier::JOBS_MAX {
        driven.tier.verify(segment).expect("there is room");
    }
    assert_eq!(driven.tier.verify(segment), Err(TierBusy));
}

#[test]
fn without_keys_nothing_is_stored_in_the_clear() {
    let mut driven = Driven::new(Memory::new(), true, 1);
    let failed = driven.try_offload(1, 1_000);
    assert!(
        matches!(failed, Err(JobError::Store(StoreError::Key(_)))),
        "{failed:?}"
    );
    assert_eq!(driven.tier.store().objects().count(), 0);
}

#[test]
fn an_encrypted_object_shows_nothing_of_its_file() {
    let store = Memory::new().with_keeper(key_provider(&[1]));
    let mut driven = Driven::new(store, true, 1);
    let content = std::sync::Arc::new(b"canary ".repeat(1_000));
    let segment = segment_of(11, 20, &content);
    let id = driven.tier.upload(segment, content, None).expect("idle");
    driven.finish(id).expect("no faults");
    for (name, bytes) in driven.tier.store().objects() {
        let shows = bytes.windows(6).any(|window| window == b"canary");
        assert!(!shows, "{name} shows its file");
    }
}

#[test]
fn a_store_that_answers_something_else_is_told() {
    let (segment, content) = file(1, 10);
    let plan = UploadPlan::new(segment, content, false);
    let uploaded = run_upload(plan, &Shared::default(), |_| {
        Some(Ok(Outcome::Length(3, 0)))
    });
    assert_eq!(uploaded, Some(Err(JobError::Confused)));
}
