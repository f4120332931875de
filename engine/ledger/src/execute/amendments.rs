//! Executes amendments. An amendment sets or removes a mark (a label such as `frozen`) of an account or an owner.
//!
//! An amendment can also record an amount that a customer has used elsewhere. That amount is added to the customer's
//! running total, on which a rule sets a limit.
//!
//! Unlike a change of the rules, an amendment needs no approvers' signatures, because a sanction must take effect at
//! once. Each amendment uses up its id, and is recorded in the audit trail.

use rules::rights::Right;
use rules::trail::{Change, Event, Subject};
use xxhash_rust::xxh3::xxh3_128;
use zerocopy::IntoBytes;

use crate::chapter::event_row::EventRow;
use crate::execute::enforcement::account_facts;
use crate::records::amendment::Amendment;
use crate::records::status::{AmendmentStatus as S, CreateResult};
use crate::tables::account_table::AccountRow;
use crate::tables::books::Books;
use crate::tables::digest::Digest;

impl Books {
    /// Validates an amendment, and applies it at the time `at` if it is valid.
    pub(crate) fn amend(
        &mut self,
        digest: &mut Digest,
        event: &Amendment,
        at: u64,
    ) -> CreateResult {
        let (id, fingerprint) = (event.id.get(), xxh3_128(event.as_bytes()) | 1);
        if let Some(row) = self.transfers.event_of(id) {
            return match row.as_trail_key() {
                Some((known, then)) if known == fingerprint => {
                    CreateResult::new(then, S::Exists.number())
                }
                _ => CreateResult::new(at, S::IdAlreadyTaken.number()),
            };
        } else if self.transfers.is_lost_id(id) {
            return CreateResult::new(at, S::IdAlreadyTaken.number());
        }
        let status = match self.change_account(event, at) {
            Ok(change) => {
                let row = EventRow::trail_key(id, fingerprint, at, self.transfers.last_timestamp());
                self.transfers.push_spent(row, id, self.hasher.hash(id));
                self.record(digest, at, || Event::Change(Box::new(change)));
                S::Created
            }
            Err(status) => status,
        };
        self.record_refusal(digest, at);
        CreateResult::new(at, status.number())
    }

    fn change_account(&mut self, event: &Amendment, at: u64) -> Result<Change, S> {
        let (id, account_id, value) = (event.id.get(), event.account_id.get(), event.value.get());
        let is_of_owner = event.is_of_owner();
        // Owner 0 is invalid, because that value in an account means "no owner".
        let has_owner = || self.features.strict_rules && account_id != 0 && event.ledger == 0;
        let is_valid = ![0, u128::MAX].contains(&id) && (!is_of_owner || has_owner());
        let parsed = event.parse().filter(|_| is_valid);
        let (subject, name) = parsed.ok_or(S::Malformed)?;
        if self.transactions.has_promised(id) {
            return Err(S::IdAlreadyTaken);
        }
        if self.transfers.full() {
            return Err(S::TransfersFull);
        }
        if is_of_owner {
            return self.change_owner(Change::new(subject, id, (account_id, 0), name, value));
        }
        let row = self.accounts.find(account_id).ok_or(S::AccountNotFound)?;
        let ledger = self.accounts.row(row).ledger;
        let right = match subject {
            Subject::Mark => Right::Mark,
            Subject::Unmark => Right::Unmark,
            _ => Right::Count,
        };
        if !self.rules.allows(right, ledger) {
            let (facts, status) = (
                account_facts(id, account_id, ledger, value),
                S::AccountNotFound,
            );
            self.rules
                .deny(subject, &facts, right, ledger, status.number());
            return Err(status);
        }
        if ledger != event.ledger.get() {
            return Err(S::MustHaveTheSameLedgerAsAccount);
        }
        match subject {
            Subject::Count => self.count(row, name, value, at)?,
            _ => {
                let bit = self.rules.bit_of(name).ok_or(S::NameNotFound)?;
                set_bit(
                    &mut self.limit_state_mut(row).marks,
                    bit,
                    subject == Subject::Mark,
                );
            }
        }
        Ok(Change::new(subject, id, (account_id, ledger), name, value))
    }

    /// Sets or removes a mark of an owner. The mark affects the owner's accounts in every ledger, so
    /// the caller must be authorized in all ledgers.
    fn change_owner(&mut self, change: Change) -> Result<Change, S> {
        let is_set = change.subject == Subject::MarkOwner;
        let right = if is_set { Right::Mark } else { Right::Unmark };
        let acting = self.rules.acting.as_ref();
        if acting.is_some_and(|acting| !acting.permit.allows_everywhere(right)) {
            let facts = account_facts(change.id, change.account, 0, change.value);
            (self.rules).deny(
                change.subject,
                &facts,
                right,
                0,
                S::AccountNotFound.number(),
            );
            return Err(S::AccountNotFound);
        }
        let bit = self.rules.bit_of(&change.name).ok_or(S::NameNotFound)?;
        set_bit(self.rules.owner_marks.of_mut(change.account), bit, is_set);
        Ok(change)
    }

    /// Adds `value` to the customer's running total for the named rule. It does so both in the active version of the
    /// rules and in the version that awaits activation.
    fn count(&mut self, row: AccountRow, name: &str, value: u128, at: u64) -> Result<(), S> {
        let mut tables = Vec::from_iter(self.rules.editions().filter_map(|edition| {
            let rules = &edition.policy().rules;
            let index = rules.iter().position(|rule| rule.name == name)?;
            Some((edition.serials[index], rules[index].total?.sum.per))
        }));
        tables.dedup();
        let party = self.party(self.accounts.row(row));
        for (serial, per) in &tables {
            (self.rules.totals).change(*serial, per.key(&party), at, |used| {
                used.saturating_add(value)
            });
        }
        tables.first().map(drop).ok_or(S::NameNotFound)
    }
}

const fn set_bit(marks: &mut u32, bit: u32, is_set: bool) {
    *marks = if is_set { *marks | bit } else { *marks & !bit };
}
