//! Fills a ledger so that every route has its largest reply.
//!
//! One account, the *payer*, has paid each of the others, and has a hold for each.

use engine::{
    Account, AccountFlags, Details, GroupId, LedgerClient, LedgerDefinition, Server, Transfer,
    TransferFlags,
};
use ledger::details::ATTACHMENT_BYTES_MAX;
use ledger::instruction::operation::{PUT_ATTACHMENTS, PUT_RULES};
use ledger::pieces::Events;
use rulebook::{file::File, keys, stored};
use serde_json::json;

use crate::limits::ROWS_MAX;

/// The id of the payer and of its first transfer. All ids have 39 digits.
pub(super) const PAYER: u128 = 10_u128.pow(38);
/// The id of a transfer that a rule has refused.
pub(super) const REFUSED: u128 = PAYER - 1;
/// The id of a hold that has an attachment of the greatest size.
pub(super) const HOLD: u128 = PAYER + ROWS_MAX as u128;
pub(super) const MARK: &str = "frozen";

/// Creates `rows` accounts, `rows` payments and `rows` holds, and defines 12 times as many ledgers.
pub(super) fn fill(server: &Server, rows: usize) {
    let client = server.client().expect("a client");
    put_rules(server);
    define_ledgers(&client, 12 * rows as u32);
    let details = |at: usize| {
        let mut details = Details::default();
        (details.attachment, details.value_date) =
            (attachment(at, rows), 1_600_000_000_000_000_000);
        details
    };
    let batches = Vec::from_iter(
        (0..rows)
            .step_by(150)
            .map(|start| (start, rows.min(start + 150))),
    );
    for (start, end) in batches.iter().copied() {
        let all = Vec::from_iter((start..end).map(|at| (account(at), attachment(at, rows))));
        let sent = client.create_accounts_with(all.iter().map(|(one, bytes)| (one, &bytes[..])));
        sent.and_then(|sent| sent.wait()).expect("it answers");
    }
    for is_hold in [false, true] {
        for (start, end) in batches.iter().copied() {
            let all = Vec::from_iter((start..end).map(|at| (transfer(at, is_hold), details(at))));
            let sent =
                client.create_transfers_with(all.iter().map(|(one, details)| (one, details)));
            sent.and_then(|sent| sent.wait()).expect("it answers");
        }
    }
    let refused = Transfer::new(REFUSED, 1, 9)
        .between(PAYER + 1, PAYER + 2)
        .with_amount(1);
    let sent = client.create_transfers(&[refused]);
    sent.and_then(|sent| sent.wait()).expect("it answers");
}

/// Returns an attachment of the greatest size for the first eighth of the rows.
///
/// Some of these attachments grow sixfold when they are escaped as JSON. Others hold account names, which are repeated
/// in the rows of transfers.
fn attachment(at: usize, rows: usize) -> Vec<u8> {
    let text = || "x".repeat(ATTACHMENT_BYTES_MAX - 20);
    match 128 * at / rows {
        0 => vec![1; ATTACHMENT_BYTES_MAX],
        1 => json!({ "name": text() }).to_string().into_bytes(),
        2..16 => json!({ "description": text() }).to_string().into_bytes(),
        _ => Vec::new(),
    }
}

fn account(at: usize) -> Account {
    let mut account = Account::new(PAYER + at as u128, 1, 1 + at as u16);
    (account.user_data_128, account.user_data_64) = (PAYER.into(), u64::MAX.into());
    let limit = u16::from(at == 1) * AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS.0;
    account.flags = (AccountFlags::HISTORY.0 | limit).into();
    account
}

fn transfer(at: usize, is_hold: bool) -> Transfer {
    let id = PAYER + (usize::from(is_hold) * ROWS_MAX + at) as u128;
    let mut transfer = Transfer::new(id, 1, 1)
        .between(PAYER, PAYER + at.max(1) as u128)
        .with_amount(10_u128.pow(30));
    (transfer.user_data_128, transfer.user_data_64) = (PAYER.into(), u64::MAX.into());
    transfer.flags = (u16::from(is_hold) * TransferFlags::PENDING.0).into();
    transfer
}

fn define_ledgers(client: &LedgerClient, count: u32) {
    let name = "x".repeat(LedgerDefinition::NAME_BYTES_MAX);
    for first in (1..=count).step_by(1_000) {
        let mut events = Events::default();
        for ledger in first..=count.min(first + 999) {
            events.definition(
                &LedgerDefinition::new(ledger, &name, "EUR", 0).expect("it is valid"),
                false,
            );
        }
        let sent = client.submit_events::<engine::CreateResult>(PUT_ATTACHMENTS, events);
        sent.and_then(|sent| sent.wait()).expect("it answers");
    }
}

/// Installs the maximum number of rules. One rule uses the mark, one refuses transfers with the code 9, and the others
/// limit totals.
fn put_rules(server: &Server) {
    let key = |seed| keys::parse_private(keys::private_text(&[seed; 32]).as_bytes());
    let approvers = [1, 2, 3].map(|seed| key(seed).expect("it is a key"));
    let mut text =
        "cluster = \"0\"\nversion = 1\nfrom = 2000-01-01T00:00:00Z\n[approvers]\n".to_owned();
    for (at, key) in approvers.iter().enumerate() {
        text += &format!("approver-{at} = '{}'\n", keys::public_text(&key.public()));
    }
    text += "[[rule]]\nname = 'code'\nwhen = { codes = [9] }\nrefuse = true\n";
    text += &format!(
        "[[rule]]\nname = 'mark'\nwhen = {{ codes = [8], debit_marks = ['{MARK}'] }}\nrefuse = true\n"
    );
    for ledger in 2..512 {
        let total = "{ most = 1_000_000, per = 'owner', every = 'day', begins = '00:00Z' }";
        text += &format!(
            "[[rule]]\nname = '{ledger:060}'\nwhen = {{ ledgers = [{ledger}] }}\ntotal = {total}\n"
        );
    }
    let mut version = File::parse(text.as_bytes()).expect("it is valid").version;
    approvers.iter().for_each(|key| version.sign(key));
    let mut client = server.group_client();
    client
        .request(GroupId(0), PUT_RULES, version.encode())
        .expect("it answers");
    assert!(stored::newest(&mut client).expect("it answers").1.is_some());
}
