//! Tells the shard at which sites the rules allow the group's data. Both the version in force and
//! the one that awaits activation must permit a site, so that no version comes into force with data
//! at a site that it forbids.

use std::net::IpAddr;

use machine::caller::{self, Caller};
use machine::residency::Residency;
use zerocopy::FromBytes;
use zerocopy::little_endian::U128;

use crate::execute::new_transfer;
use crate::instruction::operation::CREATE_TRANSFERS;
use crate::ledger::Ledger;
use crate::records::pieces::is_piece;
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::active_rules::Edition;

impl Ledger {
    /// Estimates how many sites must have a request's log entry before the reply is sent.
    pub(super) fn sites_of_request(&self, operation: u8, payload: &[u8]) -> u8 {
        let (Some(caller), CREATE_TRANSFERS, events) = caller::split(operation, payload) else {
            return 0;
        };
        let events = <[Transfer]>::ref_from_bytes(events)
            .unwrap_or_default()
            .iter();
        let sites = events
            .filter(|event| !is_piece(event))
            .filter_map(|event| self.sites_of_event(&caller, event));
        sites.max().unwrap_or(0)
    }

    /// Returns the highest number of sites to which any rule demands that an event be replicated. It ignores old
    /// history and the request's earlier events.
    fn sites_of_event(&self, caller: &Caller, event: &Transfer) -> Option<u8> {
        let (books, flags) = (&self.books, event.flags());
        if books.transfers.find_mapped(event.id.get()).is_some() {
            return Some(books.rules.sites_max());
        }
        let sides = |one: &Transfer| {
            let find = |id: U128| books.accounts.find(id.get());
            (find(one.debit_account_id), find(one.credit_account_id))
        };
        let facts = if !flags.has(TransferFlags::RESOLVING) {
            // Validating the event gives the real amount of a balancing transfer, and skips a transfer that would fail.
            // An import's timestamp is not checked, because that could read old history.
            let plain = Transfer {
                flags: (flags.0 & !TransferFlags::IMPORTED.0 & !TransferFlags::OF_ROW.0).into(),
                ..*event
            };
            let movement = new_transfer::judge(books, &plain, sides(event), self.timestamp).ok()?;
            books.facts(
                &event.with_amount(movement.amount),
                movement.debit,
                movement.credit,
            )
        } else if flags.has(TransferFlags::POST_PENDING_TRANSFER) {
            let hold = books.open_pending(event.pending_id.get())?;
            let (debit, credit) = sides(&hold);
            books.facts(&hold, debit?, credit?)
        } else {
            return None;
        };
        let judge = &books.rules.in_force.as_ref()?.judge;
        let rules = judge.policy().rules.iter().enumerate();
        let matching =
            rules.filter(|(at, rule)| rule.sites > 0 && judge.matches(*at, Some(caller), &facts));
        matching.map(|(_, rule)| rule.sites).max()
    }
}

impl Residency for Ledger {
    fn permits_node(&self, site: &str, address: Option<IpAddr>, has_keys: bool) -> bool {
        // Rules that name another cluster are ignored. Otherwise a region that was restored at
        // other sites could never commit the version that permits those sites.
        let all = self.books.rules.editions().map(Edition::policy);
        let mut own = all.filter(|policy| self.cluster.is_none_or(|own| own == policy.cluster));
        own.all(|one| {
            one.residency.permits_node(site, address) && (has_keys || !one.residency.is_encrypted)
        })
    }

    fn permits_store(&self, address: &str) -> bool {
        let mut all = self.books.rules.editions();
        all.all(|edition| edition.policy().residency.permits_store(address))
    }

    fn demands_keys(&self) -> bool {
        let mut all = self.books.rules.editions();
        all.any(|edition| edition.policy().residency.is_encrypted)
    }

    fn sites_max(&self) -> u8 {
        self.books.rules.sites_max()
    }
}
