//! The table of the API's paths, with the ledger's operation behind each.

use ledger::instruction::operation::*;
use ledger::limits::MOMENTS_MAX;
use ledger::operations::Operation;
use ledger::status::{
    AmendmentStatus, CreateAccountStatus, CreateTransferStatus, CreditLimitStatus, DetailStatus,
};

use crate::limits::ROWS_MAX;
use crate::records::*;
use crate::resources::Resource;

/// The statuses with which the ledger answers one kind of event.
#[derive(Debug)]
pub(crate) struct Statuses {
    /// The name of the schema of a result.
    pub(crate) name: &'static str,
    pub(crate) all: fn() -> Vec<&'static str>,
    pub(crate) name_of: fn(u32) -> Option<&'static str>,
}

macro_rules! statuses {
    ($name:literal $($status:ty),+) => {
        Statuses {
            name: $name,
            all: || [$(Vec::from_iter(<$status>::ALL.iter().map(|status| status.name()))),+].concat(),
            name_of: |number| None$(.or(<$status>::from_number(number).map(<$status>::name)))+,
        }
    };
}

/// The form of a request and of its reply.
#[derive(Debug)]
pub(crate) enum Form {
    /// The body lists events, and the reply has a status for each.
    Write(&'static Record, Statuses),
    /// The body lists keys, and the reply lists the rows that exist.
    Lookup(&'static Record, &'static Record),
    /// The path and the query give one key, and the reply is its row.
    Get(&'static Record, &'static Record),
    /// The path and the query give a filter, and the reply lists the rows that match.
    Query(&'static Record, &'static Record),
    /// The path names a group, and the reply is one record about it.
    Group(&'static Record),
    /// The path gives an event's id, and the reply explains why the region's rules refused that event.
    Refusals(&'static Record),
    /// The path names a mark (a label such as `frozen`), and the reply is a page of the owners and
    /// accounts that have it.
    Marked,
    /// The path gives an account or an owner, and the reply lists its totals, the running sums that the
    /// rules limit.
    Totals {
        is_of_owner: bool,
    },
    Changes,
    /// The request takes several calls of the ledger.
    Resource(Resource),
}

/// One method on one path.
#[derive(Debug)]
pub(crate) struct Route {
    /// The name of the function in a generated client.
    pub(crate) name: &'static str,
    /// The path, in which a field's name in braces stands for its value.
    pub(crate) path: &'static str,
    pub(crate) operation: u8,
    pub(crate) form: Form,
    pub(crate) summary: &'static str,
}

macro_rules! routes {
    ($($name:ident $path:literal $operation:ident $form:expr, $summary:literal;)*) => {
        &[$(Route {
            name: stringify!($name),
            path: $path,
            operation: $operation,
            form: $form,
            summary: $summary,
        }),*]
    };
}

pub(crate) const ROUTES: &[Route] = routes! {
    create_accounts "/v1/accounts" CREATE_ACCOUNTS
        Form::Write(&NEW_ACCOUNT, statuses!("AccountResult" CreateAccountStatus, DetailStatus)),
        "Creates accounts.";
    create_transfers "/v1/transfers" CREATE_TRANSFERS
        Form::Write(&NEW_TRANSFER, statuses!("TransferResult" CreateTransferStatus, DetailStatus)),
        "Makes, posts and voids transfers, alone or in linked chains.";
    set_credit_limits "/v1/credit-limits" SET_CREDIT_LIMITS
        Form::Write(&NEW_CREDIT_LIMIT, statuses!("CreditLimitResult" CreditLimitStatus)),
        "Sets the amounts by which accounts may be overdrawn.";
    amend_accounts "/v1/amendments" AMEND_ACCOUNTS
        Form::Write(&NEW_AMENDMENT, statuses!("AmendmentResult" AmendmentStatus)),
        "Sets and removes the marks of accounts and owners, and adds to the totals of the rules.";
    get_account "/v1/accounts/{id}" LOOKUP_ACCOUNTS Form::Get(&ID, &ACCOUNT),
        "Returns an account with its balances.";
    get_transfer "/v1/transfers/{id}" LOOKUP_TRANSFERS Form::Get(&ID, &TRANSFER),
        "Returns a transfer.";
    get_balance "/v1/accounts/{account_id}/balance" GET_BALANCES_AT Form::Get(&MOMENT, &BALANCE_AT),
        "Returns the balances that an account had at a time.";
    lookup_accounts "/v1/lookup/accounts" LOOKUP_ACCOUNTS Form::Lookup(&ID, &ACCOUNT),
        "Returns the accounts with these ids, and leaves out those that do not exist.";
    lookup_transfers "/v1/lookup/transfers" LOOKUP_TRANSFERS Form::Lookup(&ID, &TRANSFER),
        "Returns the transfers with these ids, and leaves out those that do not exist.";
    lookup_balances "/v1/lookup/balances" GET_BALANCES_AT Form::Lookup(&MOMENT, &BALANCE_AT),
        "Returns the balances of accounts at given times, and leaves out accounts that did not exist then.";
    list_accounts "/v1/accounts" QUERY_ACCOUNTS Form::Query(&QUERY_FILTER, &ACCOUNT),
        "Lists the accounts that match a filter, in order of time.";
    list_transfers "/v1/transfers" FIND_TRANSFERS Form::Query(&TRANSFER_FILTER, &TRANSFER),
        "Lists the transfers that match a filter, in order of time.";
    list_account_transfers "/v1/accounts/{account_id}/transfers" GET_ACCOUNT_TRANSFERS
        Form::Query(&ACCOUNT_FILTER, &TRANSFER),
        "Lists the transfers of an account, in order of time.";
    list_account_balances "/v1/accounts/{account_id}/balances" GET_ACCOUNT_BALANCES
        Form::Query(&ACCOUNT_FILTER, &BALANCE),
        "Lists the balances after each transfer of an account that has the flag `history`.";
    list_account_sums "/v1/accounts/{account_id}/sums" GET_ACCOUNT_SUMS Form::Query(&SUMS_FILTER, &SUMS),
        "Lists the sums of an account's transfers by period.";
    list_credit_limits "/v1/accounts/{account_id}/credit-limits" GET_CREDIT_LIMITS
        Form::Query(&CREDIT_LIMIT_FILTER, &CREDIT_LIMIT),
        "Lists the changes of an account's credit limit. The first is the limit in force.";
    list_open_holds "/v1/accounts/{account_id}/holds" GET_OPEN_HOLDS Form::Query(&ACCOUNT_FILTER, &TRANSFER),
        "Lists the open pending transfers of an account, in order of time.";
    get_statement "/v1/accounts/{id}/statement" GET_ACCOUNT_TRANSFERS Form::Resource(Resource::Statement),
        "Lists the transfers of an account with their descriptions and a running balance.";
    get_extremes "/v1/accounts/{id}/extremes" GET_ACCOUNT_TRANSFERS Form::Resource(Resource::Extremes),
        "Divides a statement into equal periods, and lists the lowest and the highest balance of each.";
    get_available "/v1/accounts/{id}/available" LOOKUP_ACCOUNTS Form::Resource(Resource::Available),
        "Returns how much an account may still spend.";
    replace_attachment "/v1/accounts/{id}/attachment" PUT_ATTACHMENTS Form::Resource(Resource::ReplaceAttachment),
        "Replaces the description and the metadata of an account.";
    erase_attachment "/v1/accounts/{id}/attachment" PUT_ATTACHMENTS Form::Resource(Resource::EraseAttachment),
        "Erases the stored name, the description and the metadata of an account.";
    list_ledgers "/v1/ledgers" LOOKUP_DETAILS Form::Resource(Resource::Ledgers),
        "Lists the ledgers that are defined.";
    get_ledger "/v1/ledgers/{ledger}" LOOKUP_DETAILS Form::Resource(Resource::Ledger),
        "Returns the name, the currency and the scale of a ledger.";
    define_ledger "/v1/ledgers/{ledger}" PUT_ATTACHMENTS Form::Resource(Resource::DefineLedger),
        "Gives a ledger a name, a currency and a scale. The scale can never change, and the currency not once the ledger has accounts.";
    get_closed_period "/v1/ledgers/{ledger}/closed-period" LOOKUP_DETAILS Form::Resource(Resource::ClosedPeriod),
        "Returns how far the books of a ledger are closed.";
    close_period "/v1/ledgers/{ledger}/close" PUT_ATTACHMENTS Form::Resource(Resource::ClosePeriod),
        "Closes the books of a ledger up to a past time, after which a value date until then is refused.";
    reopen_period "/v1/ledgers/{ledger}/reopen" PUT_ATTACHMENTS Form::Resource(Resource::ReopenPeriod),
        "Reopens the books of a ledger from a time on.";
    get_trial_balance "/v1/ledgers/{ledger}/trial-balance" QUERY_ACCOUNTS Form::Resource(Resource::TrialBalance),
        "Lists the debit and credit balances of a ledger at one instant.";
    create_transaction "/v1/transactions" CREATE_TRANSFERS Form::Resource(Resource::CreateTransaction),
        "Books all legs or none. A repetition gets the same outcome.";
    get_transaction "/v1/transactions/{id}" LOOKUP_TRANSFERS Form::Resource(Resource::Transaction),
        "Returns a transaction with its outcome and its legs.";
    reverse_transaction "/v1/transactions/{id}/reversal" CREATE_TRANSFERS Form::Resource(Resource::ReverseTransaction),
        "Books the opposite of a transaction, at most once. A repetition gets the same outcome.";
    create_reversal "/v1/transactions/{id}/reversals" CREATE_TRANSFERS Form::Resource(Resource::CreateReversal),
        "Books the opposite of a part of a transaction, unless its reversals would exceed it. A repetition gets the same outcome.";
    list_transactions "/v1/transactions" FIND_TRANSFERS Form::Resource(Resource::Transactions),
        "Lists the booked transactions that match a filter, in order of time.";
    get_hold "/v1/holds/{id}" LOOKUP_TRANSFERS Form::Resource(Resource::Hold),
        "Returns a hold as its changes and captures have left it.";
    change_hold "/v1/holds/{id}/changes" CREATE_TRANSFERS Form::Resource(Resource::ChangeHold),
        "Raises, lowers or extends a hold. A repetition gets the same outcome.";
    capture_hold "/v1/holds/{id}/captures" CREATE_TRANSFERS Form::Resource(Resource::CaptureHold),
        "Posts a part of a hold, and keeps the rest reserved. A repetition gets the same outcome.";
    list_changes "/v1/changes" GET_CHANGES Form::Changes,
        "Returns the changes of all groups after a cursor, as a page or as an endless stream of events.";
    explain_refusals "/v1/refusals/{id}" GET_REFUSALS Form::Refusals(&ID),
        "Explains why a rule or a missing right has refused the events with this id.";
    list_marked "/v1/marks/{name}" GET_MARKED Form::Marked,
        "Lists the owners and then the accounts that have a mark, as far as the client may set it.";
    list_account_totals "/v1/accounts/{id}/totals" GET_TOTALS Form::Totals { is_of_owner: false },
        "Lists how much of each total an account and its owner have used, and have left.";
    list_owner_totals "/v1/owners/{id}/totals" GET_TOTALS Form::Totals { is_of_owner: true },
        "Lists how much of each total an owner has used, and has left.";
    audit_group "/v1/groups/{group}/audit" AUDIT Form::Group(&AUDIT_REPORT),
        "Checks that the books of a group add up.";
    get_group_limits "/v1/groups/{group}/limits" GET_LIMITS Form::Group(&LIMITS),
        "Returns the usage and the limits of a group's tables.";
};

impl Route {
    pub(crate) const fn method(&self) -> &'static str {
        match self.form {
            Form::Write(..) | Form::Lookup(..) => "POST",
            Form::Resource(resource) => resource.method(),
            _ => "GET",
        }
    }

    /// Returns the record of the parameters that are not part of the ledger's operation.
    pub(crate) fn options(&self) -> &'static Record {
        match self.form {
            Form::Write(..) if self.operation == AMEND_ACCOUNTS => &RULES_OPTIONS,
            Form::Write(..) => &WRITE_OPTIONS,
            Form::Refusals(_) | Form::Marked | Form::Totals { .. } => &RULES_OPTIONS,
            _ if self.variable() == Some("account_id") => &ACCOUNT_OPTIONS,
            Form::Lookup(..) | Form::Get(..) | Form::Query(..) => &READ_OPTIONS,
            Form::Group(_) => &GROUP_OPTIONS,
            Form::Changes => &CHANGES_OPTIONS,
            Form::Resource(_) => &RULES_OPTIONS,
        }
    }

    /// Returns all fields of `Options` that the request may set.
    pub(crate) fn option_fields(&self) -> impl Iterator<Item = &'static Field> + Clone + use<> {
        let more: &[Record] = match self.form {
            Form::Resource(resource) => resource.options(),
            Form::Get(..) if self.operation == GET_BALANCES_AT => {
                &[BY_VALUE_DATE, TIME_ZONE, PRESENTATION]
            }
            Form::Write(..) if self.operation == AMEND_ACCOUNTS => &[],
            Form::Query(..) => &[EXCLUSIVE_END, TIME_ZONE, PRESENTATION],
            Form::Write(..) | Form::Lookup(..) | Form::Get(..) | Form::Changes => &[PRESENTATION],
            _ => &[],
        };
        [self.options()]
            .into_iter()
            .chain(more)
            .flat_map(|record| record.fields)
    }

    /// Returns the operation's record, whose fields come from the path and the query.
    pub(crate) const fn parameters(&self) -> Option<&'static Record> {
        match self.form {
            Form::Get(key, _) | Form::Query(key, _) | Form::Refusals(key) => Some(key),
            Form::Marked => Some(&MARK_FILTER),
            Form::Totals { .. } => Some(&ID),
            _ => None,
        }
    }

    /// Returns the most elements that the body may list.
    pub(crate) const fn elements_max(&self) -> usize {
        match self.operation {
            GET_BALANCES_AT => MOMENTS_MAX,
            _ => ROWS_MAX,
        }
    }

    /// Returns whether the request may continue after a cursor.
    pub(crate) const fn has_cursor(&self) -> bool {
        matches!(
            self.form,
            Form::Query(..)
                | Form::Changes
                | Form::Resource(
                    Resource::Statement
                        | Resource::Extremes
                        | Resource::TrialBalance
                        | Resource::Transactions
                )
        )
    }

    pub(crate) fn writes(&self) -> bool {
        Operation::find(self.operation).is_some_and(|row| row.writes)
    }

    /// Returns the name of the field that the path contains.
    pub(crate) fn variable(&self) -> Option<&'static str> {
        Some(self.path.split_once('{')?.1.split_once('}')?.0)
    }

    /// If `path` matches the route, returns the text at the position of the route's variable. That text is empty if the
    /// route has no variable.
    pub(crate) fn matches<'a>(&self, path: &'a str) -> Option<&'a str> {
        let Some((before, rest)) = self.path.split_once('{') else {
            return (path == self.path).then_some("");
        };
        let value = path
            .strip_prefix(before)?
            .strip_suffix(rest.split_once('}')?.1)?;
        (!value.is_empty() && !value.contains('/')).then_some(value)
    }
}

#[test]
fn every_call_of_the_ledger_has_a_route() {
    for row in ledger::operations::OPERATIONS
        .iter()
        .filter(|row| row.has_calls)
    {
        // `find_transfers` is `query_transfers` with two more conditions.
        let number = match row.number {
            QUERY_TRANSFERS => FIND_TRANSFERS,
            number => number,
        };
        let is_served = ROUTES.iter().any(|route| route.operation == number);
        assert!(is_served, "operation {number}");
    }
}
