//! Tests that encrypting attachments changes no reply, and that a replay needs no key of an erased attachment.

use std::collections::VecDeque;
use std::sync::Arc;

use ledger::Ledger;
use ledger::account::Account;
use ledger::detail_lookup::{DetailKey, DetailLookup, DetailPart};
use ledger::directory::{Directory, Step};
use ledger::erasure::{Erasure, ErasurePage, REPEAT_ERASURES};
use ledger::instruction::operation as op;
use ledger::limits::Limits;
use ledger::pieces::{Events, Subject};
use ledger::redaction::{MovedErasures, Redaction};
use ledger::status::{CreateResult, PutStatus};
use ledger::transaction::{Context, Reserve, Resolve};
use machine::redaction::{KeyPlace, Redactor};
use machine::state_machine::StateMachine;
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use xxhash_rust::xxh3::xxh3_64;
use zerocopy::IntoBytes;

use crate::commands::{command, execute, query, records, reply_to, restore_pieces, take_snapshot};

const NAME: &[u8] = b"Erika Mustermann";
const SECRET: &[u8; 15] = b"a client secret";
/// The number of accounts. Their ids count from 1, and they alternate between the ledgers 1 and 2.
const ACCOUNTS: u128 = 12;

const fn ledger_of(account: u128) -> u32 {
    2 - account as u32 % 2
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

fn empty(group: u64, level: u8) -> Ledger {
    let mut ledger = Ledger::new(Limits::default()).expect("valid limits");
    ledger.assign_group(group, 1);
    ledger.raise(level);
    ledger
}

fn loaded(group: u64, snapshot: &[u8]) -> Ledger {
    let mut ledger = empty(group, 7);
    restore_pieces(&mut ledger, &[], [snapshot]).expect("it is valid");
    ledger
}

fn attachment(ledger: &Ledger, account: u128) -> Vec<u8> {
    let mut lookup = DetailLookup::new([DetailKey::new(Subject::Account, account, 0)]);
    while let Some(request) = lookup.next_request() {
        let parts = query::<DetailPart>(ledger, op::LOOKUP_DETAILS, request.as_bytes());
        lookup.answered(&parts);
    }
    let found = lookup.finish().remove(0);
    found.map_or_else(Vec::new, |found| found.attachment)
}

fn attachments(ledger: &Ledger) -> Vec<Vec<u8>> {
    (1..=ACCOUNTS).map(|id| attachment(ledger, id)).collect()
}

fn erasures(ledger: &Ledger) -> Vec<Erasure> {
    records(&reply_to(ledger, op::GET_ERASURES, &[0; 16])[size_of::<ErasurePage>()..])
}

fn secret(client: u8) -> [u8; 16] {
    std::array::from_fn(|at| *SECRET.get(at).unwrap_or(&client))
}

fn creation(id: u128, text: &[u8], client: u8) -> Vec<u8> {
    let mut events = Events::default();
    events.account(&Account::new(id, ledger_of(id), 1), text, secret(client));
    events.bytes
}

fn replacement(id: u128, text: &[u8], client: u8) -> Vec<u8> {
    let mut events = Events::default();
    events.replacement(id, ledger_of(id), text, secret(client), 0);
    events.bytes
}

/// Returns whether the redactor would zero this account's key if the entry at `index` of a group's log replaced the
/// account's attachment.
fn covers(redactor: &dyn Redactor, group: u64, index: u64, owner: u128) -> bool {
    let key = KeyPlace {
        owner,
        bytes: 0..0,
        version: u64::MAX,
        fingerprint: [1; 8],
    };
    redactor.is_erased(group, index, &key)
}

/// Returns the request to reserve these accounts, which are the whole chain or only one group's part.
fn reserve(number: u128, events: &[u8], is_whole: bool) -> Vec<u8> {
    let mut context = Context::default();
    (context.fingerprint).set(xxh3_64(events) ^ u64::from(!is_whole));
    context.flags.set(Context::ACCOUNTS | Context::AT_HOME);
    let head = Reserve {
        number: (number << 64).into(),
        events: (events.len() as u32 / 128).into(),
        ..Reserve::default()
    };
    [head.with_context(context).as_bytes(), events].concat()
}

fn resolve(number: u128, posts: bool) -> Vec<u8> {
    let resolve = Resolve {
        number: (number << 64).into(),
        posts: u32::from(posts).into(),
        ..Resolve::default()
    };
    resolve.as_bytes().to_vec()
}

fn redacted_snapshot(redactor: &dyn Redactor, group: u64, snapshot: &[u8]) -> Vec<u8> {
    let (mut redaction, mut out) = (redactor.snapshot(group), Vec::new());
    for piece in snapshot.chunks(100) {
        redaction.push(piece, &mut out).expect("it is intact");
    }
    assert_eq!(redaction.finish().ok(), Some(out != snapshot));
    assert_eq!(out.len(), snapshot.len());
    out
}

/// A log entry, and the results of applying it.
struct Applied {
    time: u64,
    operation: u8,
    payload: Vec<u8>,
    reply: Vec<u8>,
    digest: u128,
    attachments: Vec<Vec<u8>>,
    snapshot: Vec<u8>,
}

/// A group whose leader encrypts requests before it has applied the earlier ones.
struct Group {
    ledger: Ledger,
    /// A second ledger that gets the same requests without encryption.
    twin: Ledger,
    /// The operation, the request and the encrypted request of each unapplied entry.
    proposed: VecDeque<(u8, Vec<u8>, Vec<u8>)>,
    log: Vec<Applied>,
    requests: Vec<(u8, Vec<u8>)>,
    transactions: u128,
    random: ChaCha8Rng,
}

impl Group {
    fn of(ledger: Ledger, twin: Ledger, seed: u64) -> Self {
        let mut group = Self {
            ledger,
            twin,
            proposed: VecDeque::new(),
            log: Vec::new(),
            requests: Vec::new(),
            transactions: 0,
            random: ChaCha8Rng::seed_from_u64(seed),
        };
        group.elect();
        group
    }

    fn below(&mut self, end: usize) -> usize {
        self.random.next_u32() as usize % end
    }

    fn elect(&mut self) {
        self.apply_all_but(0);
        if self.log.is_empty() || self.below(2) == 0 {
            let secret = u128::from(self.random.next_u64()).to_le_bytes();
            self.ledger.encrypt_with(secret);
        }
        self.ledger.hooks_mut().renew_secret();
    }

    fn propose(&mut self, operation: u8, body: Vec<u8>) {
        let payload = self.ledger.hooks().secrets.encrypt(operation, &body);
        let payload = payload.unwrap_or_else(|| body.clone());
        assert!(!contains(&payload, NAME) && !contains(&payload, SECRET));
        self.proposed.push_back((operation, body, payload));
    }

    fn apply_all_but(&mut self, count: usize) {
        while self.proposed.len() > count {
            let (operation, body, payload) = self.proposed.pop_front().expect("there is one");
            // The leaders' clocks jump in both directions.
            let index = self.log.len() as u64 + 1;
            let time = 1_000 * (index + self.below(20) as u64);
            let reply = execute(&mut self.ledger, command(index, time, operation, &payload));
            let expected = execute(&mut self.twin, command(index, time, operation, &body));
            assert_eq!(reply, expected, "entry {index}");
            assert_eq!(attachments(&self.ledger), attachments(&self.twin));
            self.log.push(Applied {
                time,
                operation,
                payload,
                reply,
                digest: self.ledger.digest(),
                attachments: attachments(&self.ledger),
                snapshot: take_snapshot(&mut self.ledger, 1 << 20),
            });
        }
    }

    /// Sends random requests about these accounts, and then ends all transactions.
    fn run(&mut self, ids: &[u128]) {
        let first = self.transactions + 1;
        for _ in 0..60 {
            let id = ids[self.below(ids.len())];
            let (text, client) = (NAME.repeat(1 + 15 * self.below(2)), self.below(3) as u8);
            let (put, erase) = (replacement(id, &text, client), replacement(id, b"", client));
            let request = match self.below(13) {
                0 => (op::CREATE_ACCOUNTS, creation(id, &text, client)),
                1 | 2 => {
                    self.transactions += 1;
                    let (events, is_whole) = (creation(id, &text, client), self.below(2) == 0);
                    (op::RESERVE, reserve(self.transactions, &events, is_whole))
                }
                3 | 4 if self.transactions > 0 => {
                    (op::RESOLVE, resolve(self.transactions, self.below(4) > 0))
                }
                5 => (op::PUT_ATTACHMENTS, erase),
                6 => (op::PUT_ATTACHMENTS, [put, erase].concat()),
                7 => (op::PUT_ATTACHMENTS, [erase, put].concat()),
                8 | 9 if !self.requests.is_empty() => {
                    let back = self.below(self.requests.len().min(4));
                    self.requests[self.requests.len() - 1 - back].clone()
                }
                10 => (op::PUT_ATTACHMENTS, [&put[..], &erase, &put].concat()),
                _ => (op::PUT_ATTACHMENTS, put),
            };
            self.requests.push(request.clone());
            self.propose(request.0, request.1);
            match self.below(6) {
                0 => self.elect(),
                lag => self.apply_all_but(lag - 1),
            }
        }
        for number in first..=self.transactions {
            self.propose(op::RESOLVE, resolve(number, true));
        }
        self.apply_all_but(0);
    }

    fn erase(&mut self, id: u128) {
        self.propose(op::CREATE_ACCOUNTS, creation(id, NAME, 0));
        let both = [NAME, b""].map(|text| replacement(id, text, 0));
        self.propose(op::PUT_ATTACHMENTS, both.concat());
        self.apply_all_but(0);
    }

    /// Returns the keys that the log has for these accounts.
    fn keys_of(&self, ids: [u128; 2]) -> impl Iterator<Item = &[u8]> {
        self.log.iter().flat_map(move |entry| {
            let keys = Redaction::default().keys(7, entry.operation, &entry.payload);
            let is_own =
                move |key: &KeyPlace| ids.contains(&key.owner) && key.is_in(&entry.payload);
            let keys = keys.into_iter().filter(is_own);
            keys.map(|key| &entry.payload[key.bytes])
        })
    }

    /// Replays the redacted log after the first `skipped` entries, and returns all redacted bytes.
    fn replay(&self, group: u64, all: &Redaction, mut ledger: Ledger, skipped: usize) -> Vec<u8> {
        let (mut bytes, own) = (Vec::new(), erasures(&self.ledger));
        for (index, entry) in (1..).zip(&self.log).skip(skipped) {
            let original = command(index, entry.time, entry.operation, &entry.payload);
            let redacted = all.redact(group, 7, original);
            let payload = redacted.as_ref().unwrap_or(&entry.payload);
            let redacted = command(index, entry.time, entry.operation, payload);
            assert_eq!(all.redact(group, 7, redacted), None);
            assert_eq!(execute(&mut ledger, redacted), entry.reply);
            assert_eq!(ledger.digest(), entry.digest);
            for (id, text) in (1..).zip(&entry.attachments) {
                let is_later = |one: &Erasure| one.account == id && one.time > ledger.time();
                let has_moved = covers(all, group, u64::MAX - 2, id);
                let is_erased = own.iter().any(is_later) || has_moved;
                let found = attachment(&ledger, id);
                assert!(found == *text || is_erased && found.is_empty(), "{index}");
            }
            bytes.extend_from_slice(payload);
        }
        bytes
    }
}

/// Returns a group and the one that was split from it, the directory, and the index of the split. The attachments of
/// the accounts 1 and 2 end up erased.
fn history(seed: u64) -> ([Group; 2], Directory, usize) {
    let (mut parent, ids) = (
        Group::of(empty(0, 7), empty(0, 7), seed),
        Vec::from_iter(1..=ACCOUNTS),
    );
    parent.run(&ids[..8]);
    let next = Directory::new(1).with(&[2], None).expect("a split");
    parent.propose(op::PROPOSE_REASSIGNMENT, next.encode(Step::Propose as u8));
    parent.propose(op::REASSIGN, next.encode(Step::Release as u8));
    parent.apply_all_but(0);
    let split = parent.log.len();
    let [ledger, twin] =
        [&mut parent.ledger, &mut parent.twin].map(|one| loaded(1, &take_snapshot(one, 1 << 20)));
    let mut child = Group::of(ledger, twin, !seed);
    child.transactions = 1_000;
    child.propose(op::REASSIGN, next.encode(Step::Adopt as u8));
    // Account 4 is not changed after the split, so it keeps its attachment from the parent. The parent still receives
    // requests for the child's accounts.
    child.run(&[2, 6, 10, 12]);
    parent.run(&ids);
    parent.erase(1);
    child.erase(2);
    ([parent, child], next, split)
}

#[test]
fn a_redacted_log_replays_like_the_original_and_lacks_the_erased_keys() {
    for seed in 0..16 {
        let (groups, directory, split) = history(seed);
        let mut all = Redaction::default();
        for (number, group) in (0..).zip(&groups) {
            all.add(number, &directory, &erasures(&group.ledger));
        }
        let of_child = groups[1]
            .ledger
            .hooks()
            .secrets
            .redactor(0)
            .expect("a ledger has one");
        assert!(covers(&*of_child, 0, u64::MAX - 2, 2));
        let inherited = redacted_snapshot(&all, 1, &groups[0].log[split - 1].snapshot);
        let starts = [empty(0, 7), loaded(1, &inherited)];
        let mut stored = inherited.clone();
        for (number, (group, start)) in (0..).zip(groups.iter().zip(starts)) {
            stored.extend(group.replay(number, &all, start, 0));
            for (index, entry) in (1..).zip(&group.log).step_by(7) {
                let snapshot = redacted_snapshot(&all, number, &entry.snapshot);
                group.replay(number, &all, loaded(number, &snapshot), index);
                stored.extend(snapshot);
            }
        }
        let keys = groups.iter().flat_map(|group| group.keys_of([1, 2]));
        let keys = std::collections::BTreeSet::from_iter(keys);
        assert!(!keys.is_empty() && !stored.windows(16).any(|part| keys.contains(part)));
        assert!(!contains(&stored, NAME));
    }
}

#[test]
fn the_key_in_an_open_transaction_is_redacted_and_damage_is_refused() {
    let mut group = Group::of(empty(0, 7), empty(0, 7), 0);
    group.propose(op::RESERVE, reserve(1, &creation(1, NAME, 0), true));
    group.elect();
    // The new leader knows the earlier key only from the intent, and must still recognize the text.
    group.propose(op::RESOLVE, resolve(1, true));
    group.erase(1);
    let key = group.keys_of([1, 1]).next().expect("the first entry's");
    let (redactor, mut snapshot) = (
        group
            .ledger
            .hooks()
            .secrets
            .redactor(0)
            .expect("a ledger has one"),
        group.log[0].snapshot.clone(),
    );
    assert!(contains(&snapshot, key));
    assert!(!contains(&redacted_snapshot(&*redactor, 0, &snapshot), key));
    snapshot[100] ^= 1;
    let pushed = redactor.snapshot(0).push(&snapshot, &mut Vec::new());
    assert!(pushed.is_err());
}

#[test]
fn a_restored_cluster_does_not_apply_old_positions_to_its_new_log() {
    let mut group = Group::of(empty(0, 7), empty(0, 7), 0);
    group.erase(1);
    let end = |ledger: &Ledger| {
        let all = ledger
            .hooks()
            .secrets
            .redactor(0)
            .expect("a ledger has one");
        (0..).find(|index| !covers(&*all, 0, *index, 1))
    };
    assert_eq!(end(&group.ledger), Some(3));
    execute(&mut group.ledger, command(1, 1, REPEAT_ERASURES, &[]));
    assert_eq!(end(&group.ledger), Some(0));
}

#[test]
fn what_level_6_has_written_is_recognized_and_stays_as_it_is() {
    let [mut ledger, mut twin] = [empty(0, 6), empty(0, 6)];
    let (created, reserved) = (creation(1, NAME, 0), creation(2, NAME, 0));
    for one in [&mut ledger, &mut twin] {
        execute(one, command(1, 1, op::CREATE_ACCOUNTS, &created));
        execute(
            one,
            command(2, 2, op::RESERVE, &reserve(1, &reserved, true)),
        );
    }
    let old = take_snapshot(&mut ledger, 1 << 20);
    ledger.raise(7);
    twin.raise(7);
    let mut group = Group::of(ledger, twin, 0);
    group.propose(op::RESERVE, reserve(1, &reserved, true));
    group.propose(op::RESOLVE, resolve(1, true));
    group.erase(2);
    group.erase(1);
    let redactor = group
        .ledger
        .hooks()
        .secrets
        .redactor(0)
        .expect("a ledger has one");
    assert_eq!(redacted_snapshot(&*redactor, 0, &old), old);
    let mut redaction = redactor.snapshot(0);
    assert_eq!(redaction.push(&old, &mut Vec::new()), Ok(()));
    assert!(redaction.keeps_erased_data());
    let keys = redactor.keys(6, op::RESERVE, &group.log[0].payload);
    assert!(!keys.is_empty() && keys.iter().all(|key| key.is_clear()));
    let both = [creation(1, NAME, 0), creation(3, b"Max", 0)].concat();
    let blanked = redactor.blank(0, 6, command(1, 1, op::CREATE_ACCOUNTS, &both));
    let blanked = blanked.expect("the text of the account 1 is erased");
    assert!(!contains(&blanked, NAME) && blanked.ends_with(&both[created.len()..]));
    let again = command(1, 1, op::CREATE_ACCOUNTS, &blanked);
    assert_eq!(redactor.blank(0, 6, again), None);
}

#[test]
fn an_attachment_without_a_secret_is_refused_and_stays_out_of_the_log() {
    let (mut ledger, mut events) = (empty(0, 7), Events::default());
    let created = creation(1, b"", 0);
    execute(&mut ledger, command(1, 1, op::CREATE_ACCOUNTS, &created));
    events.replacement(1, 1, NAME, [0; 16], 0);
    let payload = ledger
        .hooks()
        .secrets
        .encrypt(op::PUT_ATTACHMENTS, &events.bytes);
    let payload = payload.expect("it has a text");
    assert!(!contains(&payload, NAME));
    let reply = execute(&mut ledger, command(2, 2, op::PUT_ATTACHMENTS, &payload));
    let status = records::<CreateResult>(&reply)[1].put_status();
    assert_eq!(status, Some(PutStatus::MalformedDetails));
}

/// Returns how many of account 1's encryption keys the log contains, before and after its redaction.
fn count_keys(group: &Group) -> [usize; 2] {
    let mut all = Redaction::default();
    all.add(0, &Directory::new(1), &erasures(&group.ledger));
    let left = group.replay(0, &all, empty(0, 7), 0);
    let keys = Vec::from_iter(group.keys_of([1, 1]));
    let kept = keys.iter().filter(|key| contains(&left, key));
    [keys.len(), kept.count()]
}

#[test]
fn a_request_that_puts_erases_and_puts_keeps_only_its_last_key() {
    let mut group = Group::of(empty(0, 7), empty(0, 7), 0);
    group.propose(op::CREATE_ACCOUNTS, creation(1, b"", 0));
    let changes = [NAME, b"", b"Emil"].map(|text| replacement(1, text, 0));
    group.propose(op::PUT_ATTACHMENTS, changes.concat());
    group.apply_all_but(0);
    assert_eq!(attachment(&group.ledger, 1), b"Emil");
    assert_eq!(count_keys(&group), [3, 1]);
}

#[test]
fn a_delayed_request_that_an_erasure_makes_fail_leaves_no_key() {
    for (unapplied, logged) in [(0, 3), (2, 6)] {
        let mut group = Group::of(empty(0, 7), empty(0, 7), 0);
        group.propose(op::CREATE_ACCOUNTS, creation(1, NAME, 0));
        for text in [&b""[..], b"Emil"] {
            group.propose(op::PUT_ATTACHMENTS, replacement(1, text, 0));
        }
        // A leader that has applied the erasure logs no key for the delayed requests.
        group.apply_all_but(unapplied);
        let mut conditional = Events::default();
        conditional.replacement(1, 1, NAME, secret(0), 1);
        group.propose(op::PUT_ATTACHMENTS, conditional.bytes);
        group.propose(op::CREATE_ACCOUNTS, creation(1, NAME, 0));
        group.propose(op::RESERVE, reserve(1, &creation(1, NAME, 0), true));
        group.apply_all_but(0);
        assert_eq!(attachment(&group.ledger, 1), b"Emil");
        assert_eq!(count_keys(&group), [logged, 1]);
    }
}

#[test]
fn a_renewed_secret_gives_a_guess_another_key() {
    let (mut ledger, request) = (empty(0, 7), creation(1, NAME, 0));
    ledger.encrypt_with([3; 16]);
    let first = ledger
        .hooks()
        .secrets
        .encrypt(op::CREATE_ACCOUNTS, &request);
    assert_eq!(
        ledger
            .hooks()
            .secrets
            .encrypt(op::CREATE_ACCOUNTS, &request),
        first
    );
    ledger.hooks_mut().renew_secret();
    assert_ne!(
        ledger
            .hooks()
            .secrets
            .encrypt(op::CREATE_ACCOUNTS, &request),
        first
    );
}

#[test]
fn a_group_purges_the_keys_of_an_account_that_was_erased_after_it_had_left() {
    let ([mut parent, child], directory, _) = history(0);
    let moved = Arc::new(MovedErasures::default());
    parent.ledger.follow_erasures(Arc::clone(&moved));
    let knows = |ledger: &Ledger| {
        let all = ledger
            .hooks()
            .secrets
            .redactor(0)
            .expect("a ledger has one");
        (
            ledger.hooks().secrets.discards(),
            covers(&*all, 0, u64::MAX - 2, 2),
        )
    };
    let before = knows(&parent.ledger);
    moved.add(1, &directory, &erasures(&child.ledger));
    let after = knows(&parent.ledger);
    assert!(!before.1 && after.1 && before.0 != after.0);
}

#[test]
fn a_restore_erases_the_attachment_that_an_open_transaction_would_bring_back() {
    let mut group = Group::of(empty(0, 7), empty(0, 7), 0);
    group.propose(op::RESERVE, reserve(1, &creation(1, NAME, 0), true));
    group.propose(op::RESOLVE, resolve(1, true));
    group.erase(1);
    let (later, posted) = (erasures(&group.ledger), resolve(1, true));
    for (erased, expected) in [(&[][..], NAME), (later.as_bytes(), &b""[..])] {
        let mut restored = loaded(0, &group.log[0].snapshot);
        execute(&mut restored, command(1, 1, REPEAT_ERASURES, erased));
        execute(&mut restored, command(2, 2, op::RESOLVE, &posted));
        assert_eq!(attachment(&restored, 1), expected);
    }
}
