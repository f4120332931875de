//! The calls for attachments, value dates, conditions, the states of holds, and the definitions and the closed periods of
//! ledgers.

use std::pin::Pin;
use std::sync::LazyLock;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use ledger::account::Account;
use ledger::detail_lookup::{DetailKey, DetailLookup, DetailPart};
use ledger::details::{Details, LedgerDefinition, StoredDetails};
use ledger::instruction::operation::{
    CREATE_ACCOUNTS, CREATE_TRANSFERS, LOOKUP_DETAILS, PUT_ATTACHMENTS,
};
use ledger::ledger_state::{ClosedPeriod, LedgerState, StateChange};
use ledger::pieces::{Events, Subject};
use ledger::status::{CreateResult, PutStatus};
use ledger::transfer::Transfer;
use ring::hmac;

use crate::service::coordinator::withdrawal::WITH_DUPLICATES;
use crate::service::ledger_client::{LedgerClient, LedgerClientError, Pending};

/// Returns the secret from which the encryption key of an account's attachment is derived.
///
/// The secret is unpredictable. A repeated call in the same process gets the same secret, so that the repetition is
/// recognized.
fn secret(account: u128, attachment: &[u8]) -> [u8; 16] {
    static KEY: LazyLock<hmac::Key> = LazyLock::new(|| {
        hmac::Key::generate(hmac::HMAC_SHA256, &ring::rand::SystemRandom::new())
            .expect("the kernel has random numbers")
    });
    if attachment.is_empty() {
        return [0; 16];
    }
    let tag = hmac::sign(&KEY, &[&account.to_le_bytes(), attachment].concat());
    *tag.as_ref().first_chunk().expect("it has 32 bytes")
}

impl LedgerClient {
    /// Creates transfers with their details, and returns a result for each, in order. A result may have a
    /// [`detail_status`](CreateResult::detail_status).
    ///
    /// Details count towards the limit on a call's events. Every 100 bytes of an attachment count as one event, and a
    /// transfer's other details together count as one more.
    ///
    /// # Errors
    /// `Busy`, `TooMuch`, `Closed`.
    pub fn create_transfers_with<'a>(
        &self,
        transfers: impl IntoIterator<Item = (&'a Transfer, &'a Details)>,
    ) -> Result<Pending<CreateResult>, LedgerClientError> {
        let (transfers, mut events) = (transfers.into_iter(), Events::default());
        events
            .bytes
            .reserve(2 * transfers.size_hint().0 * size_of::<Transfer>());
        transfers.for_each(|(transfer, details)| events.transfer(transfer, details));
        self.submit_events(CREATE_TRANSFERS, events)
    }

    /// Creates accounts with their attachments, like [`Self::create_transfers_with`].
    ///
    /// # Errors
    /// `Busy`, `TooMuch`, `Closed`.
    pub fn create_accounts_with<'a>(
        &self,
        accounts: impl IntoIterator<Item = (&'a Account, &'a [u8])>,
    ) -> Result<Pending<CreateResult>, LedgerClientError> {
        let mut events = Events::default();
        accounts.into_iter().for_each(|(account, attachment)| {
            events.account(account, attachment, secret(account.id.get(), attachment))
        });
        self.submit_events(CREATE_ACCOUNTS, events)
    }

    /// Replaces the attachment of an account in this ledger. An empty `attachment` erases the current one. The result
    /// has a [`put_status`](CreateResult::put_status).
    ///
    /// # Errors
    /// `Busy`, `TooMuch`, `Closed`.
    pub fn replace_attachment(
        &self,
        account: u128,
        ledger: u32,
        attachment: &[u8],
    ) -> Result<Pending<CreateResult>, LedgerClientError> {
        self.replace_attachment_from(account, ledger, attachment, 0)
    }

    /// Acts as [`Self::replace_attachment`], but only if the attachment last changed at the given time. The time 0
    /// makes the replacement unconditional.
    pub fn replace_attachment_from(
        &self,
        account: u128,
        ledger: u32,
        attachment: &[u8],
        changed_at: u64,
    ) -> Result<Pending<CreateResult>, LedgerClientError> {
        let mut events = Events::default();
        events.replacement(
            account,
            ledger,
            attachment,
            secret(account, attachment),
            changed_at,
        );
        self.submit_events(PUT_ATTACHMENTS, events)
    }

    /// Defines a ledger, or changes its name. The result has a [`put_status`](CreateResult::put_status).
    ///
    /// # Errors
    /// `Busy`, `TooMuch`, `Closed`.
    pub fn define_ledger(
        &self,
        definition: &LedgerDefinition,
    ) -> Result<Pending<CreateResult>, LedgerClientError> {
        self.put_definition(definition, false)
    }

    /// Acts as [`Self::define_ledger`], but also corrects the currency of a ledger that has no accounts.
    ///
    /// The group that holds the ledger checks that it has no accounts, and makes the correction in the same step. Reads
    /// show the new currency from then on. Group 0 then gets a copy of the correction, against which it validates later
    /// definitions. After an error, repeat the call.
    ///
    /// # Errors
    /// Fails if one of its requests does.
    pub async fn redefine_ledger(
        &self,
        definition: &LedgerDefinition,
    ) -> Result<CreateResult, LedgerClientError> {
        let stored = self.ledger_definitions(&[definition.ledger]).await?;
        let is_in_force = (stored.iter().flatten()).any(|old| old.currency == definition.currency);
        let is_correction = stored.into_iter().flatten().any(|old| {
            old.scale == definition.scale
                && !["", definition.currency.as_str()].contains(&old.currency.as_str())
        });
        if !is_correction {
            // Group 0 may lack the copy of an earlier correction.
            let result = self.define_ledger(definition)?.await?[0];
            if result.put_status() != Some(PutStatus::CurrencyMustNotChange) {
                return Ok(result);
            }
        }
        let correction = StateChange::Currency(&definition.currency);
        let result = self.change_state(definition.ledger, correction)?.await?[0];
        let is_corrected = match result.put_status() {
            Some(PutStatus::Created | PutStatus::Exists) => true,
            // Group 0 has recorded a currency correction that the ledger's own group never made.
            Some(PutStatus::CurrencyMustNotChange) if is_in_force => true,
            // Below format level 7, group 0 alone decides.
            Some(PutStatus::MalformedDetails) => false,
            _ => return Ok(result),
        };
        match self.put_definition(definition, is_corrected)?.await {
            Err(LedgerClientError::Refused(_)) => Err(LedgerClientError::Forgotten),
            results => Ok(results?[0]),
        }
    }

    fn put_definition(
        &self,
        definition: &LedgerDefinition,
        copies_correction: bool,
    ) -> Result<Pending<CreateResult>, LedgerClientError> {
        let mut events = Events::default();
        events.definition(definition, copies_correction);
        self.submit_events(PUT_ATTACHMENTS, events)
    }

    /// Closes a ledger's books up to and including a past time, unless they are closed that far already. The result has
    /// a [`put_status`](CreateResult::put_status).
    ///
    /// # Errors
    /// `Busy`, `TooMuch`, `Closed`.
    pub fn close_period(
        &self,
        ledger: u32,
        through: u64,
    ) -> Result<Pending<CreateResult>, LedgerClientError> {
        self.change_state(ledger, StateChange::Close(through))
    }

    /// Reopens a ledger's books from a given time on, but only if the closed period is still the one in `seen`. The
    /// result has a [`put_status`](CreateResult::put_status).
    ///
    /// # Errors
    /// `Busy`, `TooMuch`, `Closed`.
    pub fn reopen_period(
        &self,
        ledger: u32,
        from: u64,
        seen: &ClosedPeriod,
    ) -> Result<Pending<CreateResult>, LedgerClientError> {
        let changed_at = seen.changed_at;
        self.change_state(ledger, StateChange::Reopen { from, changed_at })
    }

    fn change_state(
        &self,
        ledger: u32,
        change: StateChange<'_>,
    ) -> Result<Pending<CreateResult>, LedgerClientError> {
        self.submit(PUT_ATTACHMENTS, &[change.event(ledger)])
    }

    /// Reads the closed periods of ledgers. A ledger that was never closed may have none.
    pub fn closed_periods(&self, ledgers: &[u32]) -> PendingDetails<ClosedPeriod> {
        let key = |ledger: &u32| DetailKey::new(Subject::LedgerState, (*ledger).into(), *ledger);
        self.details(ledgers.iter().map(key), |found| {
            Some(LedgerState::decode(&found.attachment)?.closed_period())
        })
    }

    /// Reads the details of transfers, including the balances after each transfer and the state of each hold. Only the
    /// fields `id` and `ledger` are used, and the ledger 0 matches any ledger.
    pub fn transfer_details(&self, transfers: &[Transfer]) -> PendingDetails<StoredDetails> {
        let key = |one: &Transfer| {
            DetailKey::new(Subject::Transfer, one.id.get(), one.ledger.get()).with_ending()
        };
        self.in_chosen_group(self.details(transfers.iter().map(key), Some))
    }

    /// Reads the attachments of accounts.
    pub fn account_attachments(&self, ids: &[u128]) -> PendingDetails<Vec<u8>> {
        let keys = ids
            .iter()
            .map(|id| DetailKey::new(Subject::Account, *id, 0));
        self.in_chosen_group(self.details(keys, |found| {
            Some(found.attachment).filter(|bytes| !bytes.is_empty())
        }))
    }

    /// If a read's keys do not all name one ledger, limits the read to the group that [`Self::reading_group_of`] has
    /// chosen.
    fn in_chosen_group<T>(&self, mut read: PendingDetails<T>) -> PendingDetails<T> {
        if read.client.read_option == 0 && self.read_option != WITH_DUPLICATES {
            read.client.read_option = self.read_option;
        }
        read
    }

    /// Reads the definitions of ledgers.
    pub fn ledger_definitions(&self, ledgers: &[u32]) -> PendingDetails<LedgerDefinition> {
        let keys = ledgers.iter().flat_map(|ledger| {
            [Subject::Ledger, Subject::LedgerState]
                .map(|subject| DetailKey::new(subject, (*ledger).into(), 0))
        });
        let mut read = self.details(keys, |found| {
            LedgerDefinition::take(&mut &found.attachment[..])
        });
        read.amend = Some(|definition, found| {
            if let Some(state) = LedgerState::decode(&found.attachment) {
                state.correct(definition);
            }
        });
        read
    }

    /// Looks up details under keys of any kind, and converts each result to a `T`.
    pub fn details<T>(
        &self,
        keys: impl IntoIterator<Item = DetailKey>,
        convert: fn(StoredDetails) -> Option<T>,
    ) -> PendingDetails<T> {
        let keys = Vec::from_iter(keys);
        let mut ledgers = keys.iter().map(DetailKey::ledger);
        let common = ledgers
            .next()
            .filter(|first| *first < u32::MAX && ledgers.all(|other| other == *first));
        let client = Self {
            read_option: common.unwrap_or(0),
            ..self.clone()
        };
        PendingDetails {
            client,
            lookup: DetailLookup::new(keys),
            sent: None,
            convert,
            amend: None,
        }
    }
}

/// A read of details, which begins when it is awaited or waited for. It yields one element for each key, in
/// order, which is `None` if nothing was found.
#[derive(Debug)]
#[must_use]
pub struct PendingDetails<T> {
    client: LedgerClient,
    lookup: DetailLookup,
    sent: Option<Pending<DetailPart>>,
    convert: fn(StoredDetails) -> Option<T>,
    /// If each element is looked up under two keys, this function merges the second result into the first.
    amend: Option<fn(&mut T, StoredDetails)>,
}

impl<T> PendingDetails<T> {
    /// Blocks until the result arrives.
    ///
    /// # Errors
    /// Returns `Busy`, or fails as [`Pending::wait`] does.
    pub fn wait(self) -> Result<Vec<Option<T>>, LedgerClientError> {
        self.wait_for(Duration::MAX)
    }

    /// Blocks until the result arrives, but at most this long for each of the read's requests.
    ///
    /// # Errors
    /// As `wait`, and `TimedOut`.
    pub fn wait_for(mut self, time: Duration) -> Result<Vec<Option<T>>, LedgerClientError> {
        while self.send()?.is_some()
            && let Some(sent) = self.sent.take()
        {
            self.lookup.answered(&sent.wait_for(time)?);
        }
        Ok(self.finish())
    }

    /// Returns the request in flight. If there is none, sends the next request first.
    fn send(&mut self) -> Result<Option<&mut Pending<DetailPart>>, LedgerClientError> {
        if self.sent.is_none()
            && let Some(keys) = self.lookup.next_request()
        {
            self.sent = Some(self.client.submit(LOOKUP_DETAILS, keys)?);
        }
        Ok(self.sent.as_mut())
    }

    fn finish(&mut self) -> Vec<Option<T>> {
        let mut found = std::mem::take(&mut self.lookup).finish().into_iter();
        let mut all = Vec::with_capacity(found.len());
        while let Some(first) = found.next() {
            let mut element = first.and_then(self.convert);
            if let Some(amend) = self.amend
                && let (Some(element), Some(second)) = (&mut element, found.next().flatten())
            {
                amend(element, second);
            }
            all.push(element);
        }
        all
    }
}

impl<T> Future for PendingDetails<T> {
    type Output = Result<Vec<Option<T>>, LedgerClientError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        while let Some(sent) = self.send()? {
            let parts = ready!(Pin::new(sent).poll(context))?;
            self.sent = None;
            self.lookup.answered(&parts);
        }
        Poll::Ready(Ok(self.finish()))
    }
}
