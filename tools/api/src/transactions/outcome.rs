//! Books or refuses a transaction, so that every repetition of its request gets the same outcome.

use std::time::Duration;

use engine::{CreateResult, CreateTransferStatus as S, LedgerClient, Transfer};
use ledger::instruction::operation::{CREATE_TRANSFERS, PUT_ATTACHMENTS};
use ledger::pieces::Events;
use ledger::status::{DetailStatus, PutStatus};

use super::reading::lost;
use super::{Chain, REFUSAL_NOTE, REQUEST_NOTE, Refusal, derived};
use crate::clients::{caller_of, unavailable};
use crate::extras;
use crate::handler::outcome_unknown;
use crate::limits::memory_for;
use crate::problem::{CONFLICT, FORBIDDEN, Problem, UNAVAILABLE};
use crate::resources::{Exchange, stored};

/// How many times, and at what interval, a request polls for the reason of a refusal that a concurrent copy of the same
/// request is about to store.
const LOOKS: usize = 20;
const PAUSE: Duration = Duration::from_millis(50);

const CHANGED: &str = "this id belongs to a transaction with other legs or other details (description, metadata or value date); read it before you book yours under a new id";

pub(super) const TAKEN: &str = "a transfer with this id is booked, but not as this transaction; read it with  GET /v1/transfers/ID,  and use a new id only if it is another payment";

const UNRECONCILED: &str = "this region was restored, so it does not know whether another region has booked the transaction until an operator runs `quorate payments reconcile`";

impl Refusal {
    /// Returns whether the leg has failed because a transfer with its id is stored.
    fn is_of_stored_leg(&self) -> bool {
        self.reason.starts_with(S::Exists.name())
    }
}

/// Sends the legs. Returns `None` if they are booked, now or earlier.
///
/// If a later leg is stored and the first is not, this region has lost its part of a booked transaction. That is no
/// refusal, because money has moved. A race with another copy of the request can look the same once, so it is sent twice.
async fn send(client: &LedgerClient, chain: &Chain) -> Result<Option<Refusal>, Problem> {
    let is_partial = |refusal: &Refusal| refusal.leg > 0 && refusal.is_of_stored_leg();
    let mut refusal = send_once(client, chain).await?;
    if refusal.as_ref().is_some_and(is_partial) {
        refusal = send_once(client, chain).await?;
    }
    match refusal {
        Some(refusal) if is_partial(&refusal) => Err(CONFLICT.because(format!(
            "leg {} was booked earlier, but a restore or a loss of rows has removed the first leg; do not book the \
             transaction under a new id, but let an operator reconcile it",
            refusal.leg
        ))),
        refusal => Ok(refusal),
    }
}

async fn send_once(client: &LedgerClient, chain: &Chain) -> Result<Option<Refusal>, Problem> {
    let events = extras::events(&chain.legs, &chain.details);
    let results: Vec<CreateResult> = client.submit_events(CREATE_TRANSFERS, events)?.await?;
    let leg = results
        .iter()
        .position(|one| one.transfer_status() != Some(S::LinkedEventFailed))
        .unwrap_or(0);
    let reason = match results[leg].transfer_status() {
        Some(S::Created) if leg == 0 => {
            chain.created.get_or_init(|| ());
            return Ok(None);
        }
        Some(S::Exists) if leg == 0 => return Ok(None),
        Some(status) => status.name(),
        None => results[leg]
            .detail_status()
            .map_or("unknown_status", DetailStatus::name),
    };
    Ok(Some(Refusal {
        leg,
        reason: reason.to_owned(),
    }))
}

impl Exchange {
    /// Books a transaction unless it has an outcome already. Returns `None` if it is booked.
    pub(super) async fn book(&self, chain: &Chain) -> Result<Option<Refusal>, Problem> {
        let (handler, holder) = (&self.handler, self.admitted.holder);
        let (destinations, is_remote) = handler
            .clients
            .destinations(chain.note.ledgers.iter().copied(), || true);
        let memory = memory_for(extras::event_count(&chain.details));
        let _share =
            handler
                .budget_of_writes(is_remote)
                .take_for(holder, memory, Some(destinations))?;
        let client = match is_remote {
            true => handler
                .clients
                .remote()
                .await?
                .acting_for(caller_of(holder)),
            false => self.writer.clone(),
        };
        let noted = self
            .write_note(REQUEST_NOTE, chain.id, &chain.legs[0], &chain.note)
            .await?;
        if noted == PutStatus::ExistsWithDifferentAttachment {
            return Err(CONFLICT.because(CHANGED));
        }
        let outcome = async {
            let refusal = self
                .decide(&client, chain, noted == PutStatus::Exists)
                .await?;
            match refusal {
                Some(_) if !self.is_refusal_certain(chain.id, &chain.note).await? => {
                    Err(UNAVAILABLE.because(UNRECONCILED))
                }
                refusal => Ok(refusal),
            }
        };
        // These two errors arise only when this request is known to have booked nothing.
        outcome.await.map_err(
            |problem| match [CONFLICT, FORBIDDEN].contains(problem.kind) {
                true => problem,
                false => outcome_unknown(&problem.detail),
            },
        )
    }

    /// Returns the stored outcome of a repeated transaction, and otherwise sends its legs.
    async fn decide(
        &self,
        client: &LedgerClient,
        chain: &Chain,
        is_repeated: bool,
    ) -> Result<Option<Refusal>, Problem> {
        if is_repeated {
            match self.refusal(chain.id).await? {
                // Stored data of level 6 can have such a reason.
                Some(refusal) if refusal.is_of_stored_leg() => return Err(CONFLICT.because(TAKEN)),
                Some(refusal) => return Ok(Some(refusal)),
                None => {}
            }
            // The ledger has forgotten the id of a lost leg, and would book that leg again.
            if self.may_have_lost_legs(chain.id, &chain.note).await? {
                let legs = self.legs(chain.id, &chain.note).await?;
                return chain
                    .note
                    .is_complete(&legs)
                    .then_some(None)
                    .ok_or_else(lost);
            }
        }
        if let Some(original) = &chain.original
            && let Some(refusal) = self.claim(chain, original).await?
        {
            return self.refuse(client, chain, refusal).await;
        }
        match send(client, chain).await? {
            Some(refusal) => self.refuse(client, chain, refusal).await,
            None => Ok(None),
        }
    }

    /// Makes a refusal final, and returns the refusal that was stored first, which may be that of another copy of the
    /// request. Returns `None` if another copy of the request was booked first.
    async fn refuse(
        &self,
        client: &LedgerClient,
        chain: &Chain,
        refusal: Refusal,
    ) -> Result<Option<Refusal>, Problem> {
        // Make the first leg's id unusable: send a transfer with that id which posts a nonexistent pending transfer.
        // The ledger remembers the id of a transfer that fails in this way.
        let doomed = Transfer::new(chain.legs[0].id.get(), chain.legs[0].ledger.get(), 0)
            .posting(derived(REFUSAL_NOTE, chain.id, 1));
        match self.writer.create_transfers(&[doomed])?.await?[0].transfer_status() {
            Some(S::PendingTransferNotFound | S::IdAlreadyFailed) => {}
            Some(status) if status.name().starts_with("exists_") => {
                let Some(again) = send(client, chain).await? else {
                    return Ok(None);
                };
                // Money has moved under this id, so a refusal would invite a second payment.
                if self.legs(chain.id, &chain.note).await?.is_empty() {
                    return Err(CONFLICT.because(TAKEN));
                }
                // The stored legs can differ only if the note of their request was lost.
                return match again.is_of_stored_leg() {
                    true => Err(CONFLICT.because(CHANGED)),
                    false => Ok(None),
                };
            }
            status => {
                return Err(unavailable(format!(
                    "the refusal cannot be recorded ({status:?})"
                )));
            }
        }
        for _ in (0..LOOKS).take_while(|_| refusal.reason == S::IdAlreadyFailed.name()) {
            match self.refusal(chain.id).await? {
                None => tokio::time::sleep(PAUSE).await,
                noted => return Ok(noted),
            }
        }
        self.keep_legs(chain).await?;
        match self
            .write_note(REFUSAL_NOTE, chain.id, &chain.legs[0], &refusal)
            .await?
        {
            PutStatus::ExistsWithDifferentAttachment => {
                Ok(self.refusal(chain.id).await?.or(Some(refusal)))
            }
            _ => Ok(Some(refusal)),
        }
    }

    /// Writes a note of this kind for an id, with the right that the transfer `about` needs.
    pub(super) async fn write_note(
        &self,
        purpose: &str,
        id: u128,
        about: &Transfer,
        note: &impl serde::Serialize,
    ) -> Result<PutStatus, Problem> {
        let mut events = Events::default();
        let bytes = serde_json::to_vec(note).expect("it has no maps");
        events.note(derived(purpose, id, 0), about, &bytes);
        let sent = self.writer.submit_events(PUT_ATTACHMENTS, events)?;
        stored(sent, about.ledger.get()).await
    }
}
