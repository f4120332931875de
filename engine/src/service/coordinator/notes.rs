//! The reasons why clients are refused, as text for the node's log: what happened, and what to do.

use ledger::status::CreateTransferStatus;
use net::tigerbeetle::Release;
use net::tigerbeetle::message::Reason;

use crate::service::coordinator::ClientConnectionId;
use crate::service::coordinator::routing::Routing;

/// The reason why a client was refused, for the node's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Note {
    /// The client has requested this cluster number, which is not ours.
    WrongCluster(u128),
    /// The sender has sent a message that only TigerBeetle replicas send.
    NotAClient,
    /// The client's session was evicted.
    Evicted {
        client: u128,
        release: Release,
        reason: Reason,
    },
    /// A chain over several groups was refused for a mistake in it.
    ChainRefused(CreateTransferStatus),
}

/// Lines for the log, with the connections that they are about.
#[derive(Debug, Default)]
pub(crate) struct Notes(Vec<(ClientConnectionId, Note)>);

impl Notes {
    /// Returns the lines for the log since the last call.
    pub(crate) fn take(&mut self) -> Vec<(ClientConnectionId, Note)> {
        std::mem::take(&mut self.0)
    }

    pub(super) fn add(&mut self, connection: ClientConnectionId, note: Note, routing: &Routing) {
        let is_of_chain = matches!(note, Note::ChainRefused(_));
        if routing.own.is_some() {
            self.0.push((connection, note));
        } else if is_of_chain && self.0.iter().all(|(_, logged)| *logged != note) {
            // A ledger client has no node log, so it writes each reason once to the application's
            // log.
            log::warn!(target: "quorate", "{}", note.text(routing.layout.cluster));
            self.0.push((connection, note));
        }
    }
}

impl Note {
    /// Returns a note if the status indicates a programming mistake in the client. Ordinary
    /// failures, such as insufficient funds, are not logged.
    pub(super) fn of_chain(status: u32) -> Option<Self> {
        use CreateTransferStatus as S;
        let is_mistake = |status: &S| {
            matches!(
                status,
                S::FlagsAreMutuallyExclusive
                    | S::LinkedEventChainOpen
                    | S::DebitAccountNotFound
                    | S::CreditAccountNotFound
                    | S::AccountsMustHaveTheSameLedger
                    | S::TransferMustHaveTheSameLedgerAsAccounts
            )
        };
        S::from_number(status)
            .filter(is_mistake)
            .map(Self::ChainRefused)
    }

    /// Returns the log text, which says what happened and what to do about it.
    pub(crate) fn text(&self, cluster: u64) -> String {
        let (oldest, newest) = (Release::OLDEST, Release::MAX);
        match *self {
            Self::WrongCluster(requested) => format!(
                "it asks for cluster {requested}, and this is cluster {cluster}; start it with that number"
            ),
            Self::NotAClient => "it is not a client: it sends replica messages".to_owned(),
            Self::ChainRefused(status) => {
                let why = match status {
                    CreateTransferStatus::FlagsAreMutuallyExclusive => {
                        "its transfers in other regions may have no flag but linked"
                    }
                    CreateTransferStatus::LinkedEventChainOpen => {
                        "its last transfer must not be linked"
                    }
                    _ => {
                        "each transfer needs both accounts in its ledger; other regions must allow the debit"
                    }
                };
                let status = status.name();
                format!("a chain over several groups is refused with {status}: {why}")
            }
            Self::Evicted {
                client,
                release,
                reason,
            } => {
                let why = match reason {
                    Reason::NoSession => {
                        "its session is unknown, or was evicted by newer sessions of the same certificate, user or address".to_owned()
                    }
                    Reason::ReleaseTooLow => {
                        format!("its release {release} is too old; use {oldest} or later")
                    }
                    Reason::ReleaseTooHigh => {
                        format!("its release {release} is too new; use {oldest} to {newest}")
                    }
                    Reason::InvalidOperation => {
                        "it requested an unknown operation".to_owned()
                    }
                    Reason::InvalidBody => {
                        "the body of its request is invalid for the operation, or a table of the ledger is full"
                            .to_owned()
                    }
                    Reason::InvalidBodySize => "its request is too long".to_owned(),
                    Reason::SessionTooLow => "it has a newer session".to_owned(),
                    Reason::ReleaseMismatch => {
                        format!("its session was registered by another release than {release}")
                    }
                };
                format!("session of client {client:x} ended: {why}")
            }
        }
    }
}
