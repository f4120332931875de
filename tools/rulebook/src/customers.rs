//! Looks up which accounts and owners have a mark (a label such as `frozen`), and how much a customer
//! has used of each total (a running sum that a rule limits).

use engine::GroupId;
use engine::changes::Source;
use ledger::customers::{Marked, MarkedFilter, MarkedPage, Name, TotalUsage, TotalsFilter};
use ledger::instruction::operation::{GET_MARKED, GET_TOTALS, LOOKUP_ACCOUNTS};
use zerocopy::{FromBytes, IntoBytes};

use crate::stored::{self, ReadError};

/// Returns one page of the accounts or the owners that have a mark in a group.
///
/// # Errors
/// Fails if the group does not answer.
pub fn marked_page(
    source: &mut impl Source,
    group: u64,
    filter: &MarkedFilter,
) -> Result<(MarkedPage, Vec<Marked>), ReadError> {
    let reply = source.query(GroupId(group), GET_MARKED, filter.as_bytes())?;
    let read = || {
        let (page, rest) = MarkedPage::read_from_prefix(&reply).ok()?;
        Some((page, <[Marked]>::ref_from_bytes(rest).ok()?.to_vec()))
    };
    read().ok_or(ReadError::Malformed(group))
}

/// Returns all accounts or all owners that have a mark in a group, together with the header of the last page of the
/// reply.
///
/// # Errors
/// Fails if the group does not answer.
pub fn marked(
    source: &mut impl Source,
    group: u64,
    mark: Name,
    is_of_owners: bool,
) -> Result<(MarkedPage, Vec<Marked>), ReadError> {
    let (mut filter, mut all) = (MarkedFilter::new(mark, is_of_owners, 0), Vec::new());
    loop {
        let (page, found) = marked_page(source, group, &filter)?;
        all.extend(found);
        if page.next == 0 {
            return Ok((page, all));
        }
        filter.position = page.next;
    }
}

/// Returns how much of each total (a running sum that a rule limits) an account or an owner has used.
///
/// It covers the totals in force that can apply to this customer. Returns `None` if there is no such account.
///
/// # Errors
/// Fails if a group does not answer.
pub fn totals(
    source: &mut impl Source,
    groups: u64,
    filter: &TotalsFilter,
) -> Result<Option<Vec<TotalUsage>>, ReadError> {
    let directory = stored::directory(source, groups)?;
    let mut found = None::<Vec<TotalUsage>>;
    for group in 0..directory.groups() {
        let id = filter.customer.as_bytes();
        if filter.is_of_owner == 0
            && source
                .query(GroupId(group), LOOKUP_ACCOUNTS, id)?
                .is_empty()
        {
            continue;
        }
        let reply = source.query(GroupId(group), GET_TOTALS, filter.as_bytes())?;
        let all =
            <[TotalUsage]>::ref_from_bytes(&reply).map_err(|_| ReadError::Malformed(group))?;
        let is_kept_here = |one: &&TotalUsage| directory.group_of(one.ledger.get()) == group;
        found
            .get_or_insert_default()
            .extend(all.iter().filter(is_kept_here));
    }
    Ok(found)
}
