//! The queries for the accounts or owners that have a mark (a label such as `frozen`), and for a
//! customer's usage of the rules' totals. Both read a bounded number of rows, so they are answered
//! in one step.

use rules::facts::Party;
use rules::rights::Right;
use zerocopy::IntoBytes;

use crate::records::customers::{
    MARKED_PAGE_ROWS, Marked, MarkedFilter, MarkedPage, Name, TotalUsage, TotalsFilter,
};
use crate::records::limits::COMMAND_TIME_MAX;
use crate::tables::account_table::AccountRow;
use crate::tables::active_rules::Permit;
use crate::tables::books::Books;

/// Answers `get_marked`. A mark, such as `frozen`, may have to be kept secret from the customer, so
/// a client sees marks only in ledgers in which it may set them.
pub(crate) fn marked(books: &Books, filter: &MarkedFilter, permit: &Permit) -> Vec<u8> {
    let (rules, name) = (&books.rules, filter.mark.as_str());
    let (bit, sees_all) = (rules.bit_of(name), permit.allows_everywhere(Right::Mark));
    let rows = match (bit, filter.is_of_owners) {
        (Some(_), 0) => books.credit_limits.len(),
        (Some(_), _) if sees_all => rules.owner_marks.rows.len(),
        _ => 0,
    };
    let first = filter.position.get() as usize;
    let (end, mut in_force) = (rows.min(first + MARKED_PAGE_ROWS), Vec::new());
    (rules.in_force.iter()).for_each(|edition| edition.policy().add_marks(&mut in_force));
    let page = MarkedPage {
        next: (if end < rows { end as u32 } else { 0 }).into(),
        is_known: bit.is_some().into(),
        is_in_force: in_force.iter().any(|one| one == name).into(),
        is_partial: (!sees_all).into(),
    };
    let has_mark = |marks: u32| marks & bit.unwrap_or_default() != 0;
    let found = (first..end).filter_map(|row| {
        let (id, ledger) = if filter.is_of_owners == 1 {
            let row = rules.owner_marks.rows.get(row);
            has_mark(row.marks).then_some((row.owner, 0))?
        } else {
            let row = books.credit_limits.rows.get(row);
            let account =
                has_mark(row.marks).then(|| books.accounts.row(AccountRow(row.account)))?;
            (permit.allows(Right::Mark, account.ledger) && permit.is_own(account.ledger))
                .then_some((account.id, account.ledger))?
        };
        let (id, ledger) = (id.into(), ledger.into());
        Some(Marked { id, ledger })
    });
    [page.as_bytes(), Vec::from_iter(found).as_bytes()].concat()
}

/// Answers `get_totals`. `timestamp` is the group's last timestamp.
///
/// For an account, the reply lists the running totals of all rules that can match the account's ledger and code,
/// including the totals of the account's owner.
pub(crate) fn totals(
    books: &Books,
    filter: &TotalsFilter,
    permit: &Permit,
    timestamp: u64,
) -> Vec<u8> {
    let (id, at) = (
        filter.customer.get(),
        filter.now.get().min(COMMAND_TIME_MAX).max(timestamp),
    );
    let account = (books.accounts.find(id)).filter(|_| filter.is_of_owner == 0);
    let account = account.map(|row| books.party(books.accounts.row(row)));
    let account = account.filter(|account| permit.shows(account.ledger));
    let Some(edition) = &books.rules.in_force else {
        return Vec::new();
    };
    let usage = |index: &usize| {
        let rule = &edition.policy().rules[*index];
        let (total, ledgers) = (rule.total.as_ref()?, rule.customer_ledgers());
        let (per, calendar) = (total.sum.per, &total.sum.calendar);
        let codes = match per.is_of_credit() {
            true => &rule.when.credit_codes,
            false => &rule.when.debit_codes,
        };
        let can_match = |one: &Party| {
            ledgers.contains(one.ledger)
                && codes
                    .as_ref()
                    .is_none_or(|all| all.contains(one.code.into()))
        };
        let customer = match filter.is_of_owner {
            0 => per.key(&account.filter(can_match)?),
            _ => per.is_of_owner().then_some(id)?,
        };
        let is_withheld = per.is_of_owner() && !permit.shows_each(&ledgers);
        (!is_withheld || permit.shows_any(&ledgers)).then_some(())?;
        let table = books.rules.totals.table(edition.serials[*index])?;
        let first_ledger = *ledgers.ranges().next()?.start();
        Some(TotalUsage {
            rule: Name::new(&rule.name)?,
            customer: customer.into(),
            used: if is_withheld {
                0
            } else {
                table.used(customer, AccountRow(0), at)
            }
            .into(),
            most: total.most.into(),
            since: calendar.summed_since(at).into(),
            until: calendar.period(at).end.into(),
            ledger: account.map_or(first_ledger, |one| one.ledger).into(),
            is_of_owner: per.is_of_owner().into(),
            is_of_credit: per.is_of_credit().into(),
            is_withheld: is_withheld.into(),
        })
    };
    let all = Vec::from_iter(edition.with_totals.iter().filter_map(usage));
    all.as_bytes().to_vec()
}
