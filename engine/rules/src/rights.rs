//! The ledgers in which each client may act.

use machine::caller::Caller;
use rkyv::{Archive, Deserialize, Serialize};

use crate::numbers::Numbers;
use crate::policy::Policy;

/// Something that a client may do in a ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Right {
    /// The client may read accounts, transfers and changes.
    Read,
    /// The client may create, post and void transfers.
    Pay,
    /// The client may create accounts.
    Open,
    /// The client may set credit limits.
    Credit,
    /// The client may raise a customer's running sum under a rule's limit, to account for amounts that
    /// the customer has used elsewhere.
    Count,
    /// The client may set marks, which are labels such as `frozen` on accounts or owners.
    Mark,
    /// The client may remove marks.
    Unmark,
}

impl Right {
    /// All rights with their names.
    pub const ALL: [(&str, Self); 7] = [
        ("read", Self::Read),
        ("pay", Self::Pay),
        ("open", Self::Open),
        ("credit", Self::Credit),
        ("count", Self::Count),
        ("mark", Self::Mark),
        ("unmark", Self::Unmark),
    ];
}

/// The rights of one client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Rights {
    /// The client's name, such as `client/cards` or `local`.
    pub client: String,
    ledgers: [Numbers; Right::ALL.len()],
}

static NONE: Rights = Rights {
    client: String::new(),
    ledgers: [const { Numbers::NONE }; Right::ALL.len()],
};

impl Rights {
    /// Returns the rights of a client that may do nothing yet.
    #[must_use]
    pub fn new(client: &str) -> Self {
        Self {
            client: client.to_owned(),
            ..Self::default()
        }
    }

    /// Returns the same rights, with `right` in exactly these ledgers.
    #[must_use]
    pub fn with(mut self, right: Right, ledgers: Numbers) -> Self {
        self.ledgers[right as usize] = ledgers;
        self
    }

    /// Returns the ledgers in which the client has a right.
    #[inline]
    #[must_use]
    pub const fn ledgers(&self, right: Right) -> &Numbers {
        &self.ledgers[right as usize]
    }
}

impl Policy {
    /// Returns the rights of a caller, or `None` if it may do everything that its role allows.
    #[must_use]
    pub fn rights_of(&self, caller: &Caller) -> Option<&Rights> {
        let all = self.clients.as_ref().filter(|_| caller.is_client())?;
        let found = all.binary_search_by(|one| one.client.as_str().cmp(caller.as_str()));
        Some(found.map_or(&NONE, |at| &all[at]))
    }
}
