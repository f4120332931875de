//! The calls for attachments, value dates, conditions, the states of holds and the definitions of ledgers.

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
use ledger::pieces::{Events, Subject};
use ledger::status::CreateResult;
use ledger::transfer::Transfer;
use ring::hmac;

use crate::service::coordinator::withdrawal::WITH_DUPLICATES;
use crate::service::ledger_client::{LedgerClient, LedgerClientError, Pending};

/// Returns the secret from which the encryption key of an account's attachment is derived. Nobody can guess it, but it
/// is the same when this process repeats a call, so that the repetition is recognized.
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
    /// [`detail_status`](CreateResult::detail_status). Against the limit of a call, every 100 bytes of an
    /// attachment count as one more event, and so do the other details together.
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

    /// Replaces the attachment of an account in this ledger. An empty one erases it. The result has a
    /// [`put_status`](CreateResult::put_status).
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

    /// Acts as [`Self::define_ledger`], but may also change the currency if the caller has found that the ledger
    /// `is_unused`, which means that it has no accounts.
    #[doc(hidden)]
    pub fn put_definition(
        &self,
        definition: &LedgerDefinition,
        is_unused: bool,
    ) -> Result<Pending<CreateResult>, LedgerClientError> {
        let mut events = Events::default();
        events.definition(definition, is_unused);
        self.submit_events(PUT_ATTACHMENTS, events)
    }

    /// Reads the details of transfers, with the balances that each has left and the state of each hold. Only
    /// `id` and `ledger` are used, and the ledger 0 matches any.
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

    /// Limits a read whose keys name no common ledger to the group of [`Self::reading_group_of`].
    fn in_chosen_group<T>(&self, mut read: PendingDetails<T>) -> PendingDetails<T> {
        if read.client.read_option == 0 && self.read_option != WITH_DUPLICATES {
            read.client.read_option = self.read_option;
        }
        read
    }

    /// Reads the definitions of ledgers.
    pub fn ledger_definitions(&self, ledgers: &[u32]) -> PendingDetails<LedgerDefinition> {
        let keys = ledgers
            .iter()
            .map(|ledger| DetailKey::new(Subject::Ledger, (*ledger).into(), 0));
        self.details(keys, |found| {
            LedgerDefinition::take(&mut &found.attachment[..])
        })
    }

    /// Looks up any keys, and converts what is found.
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

    /// Returns the request in flight, after sending the next one if there was none.
    fn send(&mut self) -> Result<Option<&mut Pending<DetailPart>>, LedgerClientError> {
        if self.sent.is_none()
            && let Some(keys) = self.lookup.next_request()
        {
            self.sent = Some(self.client.submit(LOOKUP_DETAILS, keys)?);
        }
        Ok(self.sent.as_mut())
    }

    fn finish(&mut self) -> Vec<Option<T>> {
        let found = std::mem::take(&mut self.lookup).finish().into_iter();
        found.map(|one| one.and_then(self.convert)).collect()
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
