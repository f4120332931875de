//! The validation and execution of `create_accounts`, with the rules in their order of precedence.

use rules::rights::Right;
use rules::trail::Subject;

use crate::execute::batch::{Creation, Head, Outcome};
use crate::execute::enforcement::account_facts;
use crate::execute::imported;
use crate::memory::account_state::AccountState;
use crate::records::account::{Account, AccountFlags};
use crate::records::pieces;
use crate::records::status::CreateAccountStatus;
use crate::records::transfer::Transfer;
use crate::tables::books::Books;
use crate::tables::digest::Digest;

pub(crate) struct AccountCreation<'a> {
    books: &'a mut Books,
    digest: &'a mut Digest,
    /// The number of accounts that the current chain has created, or `None` outside a chain.
    chain: Option<usize>,
    /// True once an imported account was refused because the client may not open accounts in its
    /// ledger. Later imported accounts then fail too. If they were stored, the refused account's
    /// timestamp would be too old for a retry.
    is_import_stopped: bool,
    /// The command's events, viewed as transfers so that pieces of details can be read. Both records have the same
    /// size.
    events: &'a [Transfer],
    /// The number of pieces of details directly before the current event.
    pieces: usize,
    /// The attachment pieces and the timestamp of each account in the current chain. The attachments are stored once
    /// the chain has succeeded.
    attachments: Vec<(&'a [Transfer], u64)>,
}

impl Creation for AccountCreation<'_> {
    type Event = Account;
    type Status = CreateAccountStatus;

    fn head(event: &Account) -> Head {
        let flags = event.flags();
        Head {
            linked: flags.has(AccountFlags::LINKED),
            imported: flags.has(AccountFlags::IMPORTED),
            timestamp: event.timestamp.get(),
        }
    }

    fn look_ahead(&mut self, _index: usize) {}

    fn create(&mut self, index: usize, event: &Account, at: u64) -> Outcome<CreateAccountStatus> {
        if self.is_import_stopped {
            let status = CreateAccountStatus::LinkedEventFailed;
            return Outcome {
                status,
                timestamp: at,
            };
        }
        let timestamp = match judge(self.books, event, at) {
            Ok(timestamp) => timestamp,
            Err((status, timestamp)) => {
                let status = self.disclosed(event, status);
                return Outcome { status, timestamp };
            }
        };
        let (id, ledger) = (event.id.get(), event.ledger.get());
        if !self.books.rules.allows(Right::Open, ledger) {
            self.is_import_stopped =
                event.flags().has(AccountFlags::IMPORTED) && self.books.features.strict_rules;
            // TigerBeetle has no status for a forbidden ledger, so the client gets the status for an invalid ledger.
            let (facts, status) = (
                account_facts(id, id, ledger, 0),
                CreateAccountStatus::LedgerMustNotBeZero,
            );
            (self.books.rules).deny(
                Subject::Account,
                &facts,
                Right::Open,
                ledger,
                status.number(),
            );
            return Outcome {
                status,
                timestamp: at,
            };
        }
        let account = AccountState::open(event, timestamp);
        self.digest.touched(&account);
        self.books.accounts.push(account);
        if self.pieces > 0 {
            self.attachments.push((
                &self.events[index - std::mem::take(&mut self.pieces)..index],
                at,
            ));
        }
        if let Some(created) = &mut self.chain {
            *created += 1;
        }
        Outcome {
            status: CreateAccountStatus::Created,
            timestamp,
        }
    }

    fn take_piece(&mut self, index: usize) -> Option<CreateAccountStatus> {
        use CreateAccountStatus as S;
        self.books.is_piece(&self.events[index]).then_some(())?;
        self.pieces += 1;
        let own = &self.events[index + 1 - self.pieces..=index];
        let account: &Account = match self.events.get(index + 1) {
            Some(next) if pieces::is_piece(next) => return Some(S::Created),
            Some(owner) if pieces::are_valid(own, owner) => zerocopy::transmute_ref!(owner),
            _ => return Some(S::ReservedFlag),
        };
        // A client that lacks the right for this ledger must not be able to test guesses of the attachment.
        let differs = self.books.rules.allows(Right::Open, account.ledger.get())
            && matches!(judge(self.books, account, 0), Err((S::Exists, _)))
            && !self.books.has_attachment(account.id.get(), own);
        Some(if differs {
            S::ExistsWithDifferentUserData128
        } else {
            S::Created
        })
    }

    fn chain_begins(&mut self) {
        self.chain = Some(0);
    }

    fn chain_ends(&mut self, broken: bool) {
        let created = self.chain.take().expect("a chain that ends has begun");
        self.pieces = 0;
        for (own, at) in self.attachments.drain(..).filter(|_| !broken) {
            self.books
                .attach_to_account(self.digest, own[0].id.get(), own, at);
        }
        if broken {
            for _ in 0..created {
                self.books.accounts.pop();
            }
        }
    }

    fn refused(&mut self, _event: &Account, _status: CreateAccountStatus, at: u64) {
        self.books.record_refusal(self.digest, at);
    }
}

impl<'a> AccountCreation<'a> {
    pub(crate) fn new(books: &'a mut Books, digest: &'a mut Digest, events: &'a [Account]) -> Self {
        Self {
            books,
            digest,
            chain: None,
            is_import_stopped: false,
            events: zerocopy::transmute_ref!(events),
            pieces: 0,
            attachments: Vec::new(),
        }
    }

    /// Returns the status that the client gets. If the id exists in a ledger in which the client
    /// may not open accounts, the status does not say which field differs. The client could
    /// otherwise guess that account's fields one by one.
    fn disclosed(&self, event: &Account, status: CreateAccountStatus) -> CreateAccountStatus {
        let is_hidden = |one: AccountState| !self.books.rules.allows(Right::Open, one.ledger);
        match status.name().starts_with("exists_")
            && self
                .books
                .present_or_former(event.id.get())
                .is_some_and(is_hidden)
        {
            true => CreateAccountStatus::ExistsWithDifferentLedger,
            false => status,
        }
    }
}

/// Validates a new account and returns its timestamp. If a rule is violated, it returns that rule's
/// status and the timestamp for the reply.
fn judge(books: &Books, event: &Account, at: u64) -> Result<u64, (CreateAccountStatus, u64)> {
    use CreateAccountStatus as S;
    let flags = event.flags();
    let refuse = |status| Err((status, at));
    if let Some(status) = unusable(event) {
        return refuse(status);
    }
    let id = event.id.get();
    // Refuse an account that conflicts with an open cross-group transaction. Requests of a session
    // never get this status, because they wait for that transaction (`StateMachine::is_held`).
    if books.holds_account(event) {
        return refuse(S::AccountsFull);
    }
    if let Some(existing) = &books.present_or_former(id) {
        let status = compare(books, event, existing);
        return Err((
            status,
            if status == S::Exists {
                existing.timestamp
            } else {
                at
            },
        ));
    }
    if books.accounts.full() {
        return refuse(S::AccountsFull);
    }
    if let Some(status) = malformed(event) {
        return refuse(status);
    }
    if !flags.has(AccountFlags::IMPORTED) {
        return Ok(at);
    }
    let timestamp = event.timestamp.get();
    let regresses = timestamp <= books.last_account_timestamp();
    if regresses || books.transfers.has_timestamp(timestamp) {
        return refuse(S::ImportedEventTimestampMustNotRegress);
    }
    Ok(timestamp)
}

impl Account {
    /// Returns the status of the first rule that this account's own fields violate, regardless of
    /// the ledger's state.
    #[must_use]
    pub fn flaw(&self) -> Option<CreateAccountStatus> {
        unusable(self).or_else(|| malformed(self))
    }
}

/// Checks the rules that come before the search for an account with the same id.
pub(crate) fn unusable(event: &Account) -> Option<CreateAccountStatus> {
    use CreateAccountStatus as S;
    [
        (event.reserved.get() != 0, S::ReservedField),
        (event.flags().has(AccountFlags::RESERVED), S::ReservedFlag),
        (event.id.get() == 0, S::IdMustNotBeZero),
        (event.id.get() == u128::MAX, S::IdMustNotBeIntMax),
    ]
    .into_iter()
    .find_map(|(broken, status)| broken.then_some(status))
}

/// Checks the rules that depend only on the event's own fields, and returns the first violation.
fn malformed(event: &Account) -> Option<CreateAccountStatus> {
    use CreateAccountStatus as S;
    let flags = event.flags();
    let both_limits = flags.has(AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS)
        && flags.has(AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS);
    [
        (both_limits, S::FlagsAreMutuallyExclusive),
        (event.debits_pending.get() != 0, S::DebitsPendingMustBeZero),
        (event.debits_posted.get() != 0, S::DebitsPostedMustBeZero),
        (
            event.credits_pending.get() != 0,
            S::CreditsPendingMustBeZero,
        ),
        (event.credits_posted.get() != 0, S::CreditsPostedMustBeZero),
        (event.ledger.get() == 0, S::LedgerMustNotBeZero),
        (event.code.get() == 0, S::CodeMustNotBeZero),
    ]
    .into_iter()
    .find_map(|(broken, status)| broken.then_some(status))
}

/// Compares an event with the existing account of the same id, and returns `Exists` or the first
/// difference.
///
/// The comparison uses the account's current flags. An account that a transfer has closed therefore
/// differs from the event that created it.
pub(crate) fn compare(
    books: &Books,
    event: &Account,
    existing: &AccountState,
) -> CreateAccountStatus {
    use CreateAccountStatus as S;
    if imported::account_flags_as_stored(books, event.flags(), existing.flags) != existing.flags {
        S::ExistsWithDifferentFlags
    } else if event.user_data_128.get() != existing.user_data_128 {
        S::ExistsWithDifferentUserData128
    } else if event.user_data_64.get() != existing.user_data_64 {
        S::ExistsWithDifferentUserData64
    } else if event.user_data_32.get() != existing.user_data_32 {
        S::ExistsWithDifferentUserData32
    } else if event.ledger.get() != existing.ledger {
        S::ExistsWithDifferentLedger
    } else if event.code.get() != existing.code {
        S::ExistsWithDifferentCode
    } else {
        S::Exists
    }
}
