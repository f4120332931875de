//! Applies the steps that reassign ledgers to other groups, and tells the shard and the sessions which
//! writes concern ledgers that have moved away.

use machine::caller;
use machine::ids::Index;
use machine::ownership::{Ownership, Split};
use zerocopy::FromBytes;

use crate::instruction::{Request, Write, operation};
use crate::ledger::Ledger;
use crate::records::credit_limit::CreditLimit;
use crate::records::directory::{Directory, Listing, Step};

use crate::records::id_check::UniqueIds;
use crate::records::transfer::Transfer;
use crate::tables::ownership::OwnLedgers;

const _: () = assert!(matches!(
    machine::ownership::OPERATIONS_OF_SPLIT,
    [
        operation::PROPOSE_REASSIGNMENT,
        operation::RESOLVE,
        operation::REASSIGN
    ]
));

impl Ledger {
    pub(super) fn reassign(
        &mut self,
        step: Step,
        next: &Directory,
        time: u64,
        index: Index,
        reply: &mut Vec<u8>,
    ) {
        // No pending transfer expires here, so that the step gets the command's first timestamp. A
        // restore decides by that timestamp whether to include the new group.
        let (now, before) = (self.times(time).first, self.version());
        let (status, recorded) = self.books.reassign(step, next, now);
        if self.version() > before && next.last().is_split {
            self.last_split = Some((index, next.last().to));
        }
        self.timestamp = now;
        reply.extend(recorded.encode(status as u8));
    }

    /// Returns whether a step is meant for this group.
    pub(super) fn is_for_this_group(&self, step: Step, next: &Directory) -> bool {
        let group = match step {
            Step::Propose | Step::Publish | Step::Withdraw => 0,
            Step::Release => next.last().from,
            Step::Adopt => next.last().to,
            Step::ShareLess | Step::NarrowLane => self.group,
        };
        (group, next.founding_groups()) == (self.group, self.founding_groups)
    }

    /// Applies `set_unique_ids`. If the body is not a valid value of the setting, nothing changes.
    pub(super) fn set_unique_ids(&mut self, body: &[u8], reply: &mut Vec<u8>) {
        let setting = UniqueIds::decode(body).filter(|_| self.books.features.unique_transfer_ids);
        self.books.unique_ids = setting.unwrap_or(self.books.unique_ids);
        reply.extend(setting.map(|setting| setting as u8));
    }

    /// Returns the reply to `get_directory`.
    pub(super) fn listing(&self) -> Vec<u8> {
        let table = &self.books.ownership;
        let own = || table.own.as_ref().map(|own| own.directory.encode(0));
        let known = table.listing.as_ref().map(Listing::encode).or_else(own);
        known.unwrap_or_else(|| Directory::new(self.founding_groups).encode(0))
    }

    #[inline]
    pub(super) fn has_moved(&self, request: &Write<'_>) -> bool {
        let books = &self.books;
        match request {
            Write::CreateTransfers(events) => books.has_moved(events),
            Write::CreateAccounts(events) => {
                books.lacks_any(events.iter().map(|one| one.ledger.get()))
            }
            Write::SetCreditLimits(events) => {
                books.lacks_any(events.iter().map(|one| one.ledger.get()))
            }
            Write::PutAttachments(events) => {
                books.lacks_any(events.iter().map(|one| one.0.ledger.get()))
            }
            Write::AmendAccounts(events) => {
                let of_accounts = events.iter().filter(|one| !one.is_of_owner());
                books.lacks_any(of_accounts.map(|one| one.ledger.get()))
            }
            _ => false,
        }
    }
}

impl Ownership for Ledger {
    fn version(&self) -> u32 {
        self.books
            .ownership
            .own
            .as_ref()
            .map_or(0, |own| own.directory.version())
    }

    fn refuses(&self, operation: u8, payload: &[u8]) -> bool {
        let (_, operation, payload) = caller::split(operation, payload);
        matches!(Request::parse(operation, payload), Ok(Request::Write(write)) if self.has_moved(&write))
    }

    fn refuses_in_session(&self, operation: u8, events: &[u8]) -> bool {
        match operation {
            // Refuse a plain request to create accounts, because such a request does not check that the ids are unused
            // in other groups. Its coordinator evidently does not know that there are other groups.
            operation::CREATE_ACCOUNTS => !events.is_empty(),
            operation::CREATE_TRANSFERS => {
                let events = <[Transfer]>::ref_from_bytes(events).unwrap_or_default();
                self.books.has_moved(events) || self.books.may_miss_pending(events)
            }
            operation::PUT_ATTACHMENTS => {
                let (events, _) = events.as_chunks::<{ size_of::<Transfer>() }>();
                events.iter().any(|event| self.refuses(operation, event))
            }
            operation::SET_CREDIT_LIMITS => {
                let events = <[CreditLimit]>::ref_from_bytes(events).unwrap_or_default();
                self.has_moved(&Write::SetCreditLimits(events))
            }
            _ => false,
        }
    }

    fn needs_claim(&self, operation: u8, events: &[u8]) -> bool {
        // Only group 0 gets requests from coordinators that have not heard of the first split.
        let was_alone = |own: &OwnLedgers| (own.group, own.directory.founding_groups()) == (0, 1);
        operation == operation::CREATE_TRANSFERS
            && self.books.features.unique_transfer_ids
            && self.books.ownership.own.as_deref().is_some_and(was_alone)
            && (self.books.unique_ids)
                .covers(<[Transfer]>::ref_from_bytes(events).unwrap_or_default())
    }

    fn child_at(&self, index: Index) -> Option<u64> {
        self.last_split
            .filter(|(at, _)| *at == index)
            .map(|(_, child)| child)
    }

    fn splits(&self) -> Vec<Split> {
        self.books
            .ownership
            .own
            .iter()
            .flat_map(|own| own.directory.splits())
            .collect()
    }

    fn parent(&self) -> Option<u64> {
        let own = self.books.ownership.own.as_ref()?;
        Some(own.directory.birth_of(self.group)?.from)
    }

    fn has_split_off(&self, child: u64) -> bool {
        let own = self.books.ownership.own.as_ref();
        own.is_some_and(|own| child < own.directory.groups())
    }
}
