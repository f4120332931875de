//! The fields of a transfer and of its accounts that rules can test.

use rkyv::{Archive, Deserialize, Serialize};

/// A transfer as the rules see it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Facts {
    /// The transfer's id.
    pub id: u128,
    /// The amount, after a balancing flag has reduced it.
    pub amount: u128,
    /// The transfer's own `user_data_128`.
    pub user_data_128: u128,
    /// The transfer's own `user_data_64`.
    pub user_data_64: u64,
    /// The transfer's own `user_data_32`.
    pub user_data_32: u32,
    /// The transfer's ledger.
    pub ledger: u32,
    /// The transfer's code.
    pub code: u16,
    /// True if the transfer is pending, so that a later transfer must post it.
    pub is_pending: bool,
    /// The debit account. If the transfer is sent to another region (an *outgoing* transfer), this is the *payer*,
    /// which is the debit account of the chain's first local transfer.
    pub debit: Party,
    /// The credit account. For an outgoing transfer only its id is known.
    pub credit: Party,
    /// The id of the account that an outgoing transfer debits in a remote region, or `None` for a
    /// transfer of this region.
    pub foreign_debit: Option<u128>,
}

/// An account as the rules see it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Party {
    /// The account's id.
    pub id: u128,
    /// The customer who owns the account, which is its `user_data_128`.
    pub owner: u128,
    /// The account's ledger.
    pub ledger: u32,
    /// The account's code.
    pub code: u16,
    /// The marks (labels such as `frozen`) of the account and of its owner. Bit `n` is the `n`-th mark
    /// that any version of the region's rules has named.
    pub marks: u32,
}

impl Party {
    /// Creates the view of an account that rules are evaluated on.
    #[inline]
    #[must_use]
    pub const fn new(id: u128, owner: u128, ledger: u32, code: u16, marks: u32) -> Self {
        Self {
            id,
            owner,
            ledger,
            code,
            marks,
        }
    }
}

/// A field of a transfer that a rule can sum, or require to be non-zero (filled) or zero (empty).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Field {
    /// The field `amount`.
    #[default]
    Amount,
    /// The field `user_data_128`.
    UserData128,
    /// The field `user_data_64`.
    UserData64,
    /// The field `user_data_32`.
    UserData32,
    /// The number 1, whose sum counts the transfers. It can only be summed.
    Count,
}

impl Field {
    /// The fields that a transfer has, with their names.
    pub const ALL: [(&str, Self); 4] = [
        ("amount", Self::Amount),
        ("user_data_128", Self::UserData128),
        ("user_data_64", Self::UserData64),
        ("user_data_32", Self::UserData32),
    ];

    /// Returns the field's name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Count => "count",
            _ => Self::ALL[self as usize].0,
        }
    }

    /// Returns the field's value in a transfer.
    #[inline(always)]
    #[must_use]
    pub fn of(self, facts: &Facts) -> u128 {
        match self {
            Self::Amount => facts.amount,
            Self::UserData128 => facts.user_data_128,
            Self::UserData64 => facts.user_data_64.into(),
            Self::UserData32 => facts.user_data_32.into(),
            Self::Count => 1,
        }
    }

    /// Sets the field to zero in a transfer, if it is one of the fields of user data.
    pub(crate) const fn erase(self, facts: &mut Facts) {
        match self {
            Self::UserData128 => facts.user_data_128 = 0,
            Self::UserData64 => facts.user_data_64 = 0,
            Self::UserData32 => facts.user_data_32 = 0,
            Self::Amount | Self::Count => {}
        }
    }
}
