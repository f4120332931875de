//! Books or refuses a transaction, so that every repetition of its request gets the same outcome.

use std::time::Duration;

use engine::ledger_client::QUEUE_BYTES_MAX;
use engine::{CreateResult, CreateTransferStatus as S, LedgerClient, Pending, Transfer};
use ledger::instruction::operation::{CREATE_TRANSFERS, PUT_ATTACHMENTS};
use ledger::pieces::Events;
use ledger::status::{DetailStatus, PutStatus};

use super::reading::lost;
use super::successors::{follow_holds, may_be_outdated};
use super::{Chain, REFUSAL_NOTE, REQUEST_NOTE, Refusal, derived};
use crate::budget::Destination;
use crate::clients::{caller_of, unavailable};
use crate::extras;
use crate::handler::outcome_unknown;
use crate::limits::memory_for;
use crate::problem::{CONFLICT, FORBIDDEN, Problem, UNAVAILABLE};
use crate::resources::{Exchange, stored};

/// How many times, and at what interval, a request polls for the reason of a refusal. A concurrent copy of the same
/// request may be about to store that reason.
const LOOKS: usize = 20;
const PAUSE: Duration = Duration::from_millis(50);

const CHANGED: &str = "this id belongs to a transaction with other legs or other details (description, metadata or value date); read it before you book yours under a new id";

pub(super) const TAKEN: &str = "a transfer with this id is booked, but not as this transaction; read it with  GET /v1/transfers/ID,  and use a new id only if it is another payment";

/// The error when another request has changed a hold first. The change is then made again, for the hold's new
/// pending transfer.
pub(super) const OVERTAKEN: &str = "another request has changed the hold first";

const UNRECONCILED: &str = "this region was restored, so it does not know whether another region has booked the transaction until an operator runs `quorate payments reconcile`";

impl Refusal {
    /// Returns whether the leg has failed because a transfer with its id is stored.
    fn is_of_stored_leg(&self) -> bool {
        self.reason.starts_with(S::Exists.name())
    }

    /// Returns whether the leg has failed because another transfer has ended its pending transfer.
    fn is_of_ended_hold(&self) -> bool {
        let ended = [
            S::PendingTransferAlreadyPosted,
            S::PendingTransferAlreadyVoided,
        ];
        ended.map(S::name).contains(&self.reason.as_str())
    }
}

/// The results of legs that were sent together with the note that records their request. It is `None` unless the ledger
/// has executed those legs.
type Early = Option<Vec<CreateResult>>;

impl Exchange {
    /// Sends the legs. Returns `None` if they are booked, now or earlier.
    ///
    /// If a later leg is stored and the first is not, this region has lost its part of a booked transaction. That is
    /// not a refusal, because money has moved. A race with another copy of the request can briefly look the same, so in
    /// that case the legs are sent a second time.
    async fn send(
        &self,
        client: &LedgerClient,
        chain: &Chain,
        early: Early,
    ) -> Result<Option<Refusal>, Problem> {
        let is_partial = |refusal: &Refusal| refusal.leg > 0 && refusal.is_of_stored_leg();
        let mut refusal = self.send_once(client, chain, early).await?;
        if refusal.as_ref().is_some_and(is_partial) {
            refusal = self.send_once(client, chain, None).await?;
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

    async fn send_once(
        &self,
        client: &LedgerClient,
        chain: &Chain,
        early: Early,
    ) -> Result<Option<Refusal>, Problem> {
        let (legs, details) = (&chain.legs, &chain.details);
        let mut results: Vec<CreateResult> = match early {
            Some(results) => results,
            None => {
                (client.submit_events(CREATE_TRANSFERS, extras::events(legs, details))?).await?
            }
        };
        if chain.note.hold.is_none() && results.iter().any(may_be_outdated) {
            Box::pin(follow_holds(
                &self.reader,
                client,
                legs,
                details,
                &mut results,
            ))
            .await?;
        }
        let leg = results
            .iter()
            .position(|one| one.transfer_status() != Some(S::LinkedEventFailed))
            .unwrap_or(0);
        let reason = match results[leg].transfer_status() {
            Some(S::Created) if leg == 0 => {
                (chain.created)
                    .get_or_init(|| results.iter().map(|one| one.timestamp.get()).collect());
                return Ok(None);
            }
            Some(S::Exists) if leg == 0 => return Ok(None),
            // Money may have moved, so a refusal would invite a second payment.
            Some(S::OutcomeLost) => return Err(lost()),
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

    /// Sends the note that records the request.
    ///
    /// If all legs are in group 0, they may be sent together with the note, so that both share one durable write. The
    /// ledger then books the legs only if it has stored that very note.
    fn announce(
        &self,
        chain: &Chain,
        is_in_group_0: bool,
    ) -> Result<(Pending<CreateResult>, Option<Pending<CreateResult>>), Problem> {
        let (first, details) = (&chain.legs[0], &chain.details[0]);
        // A client batches only consecutive calls of one kind. While other calls are waiting, sending the note and
        // the legs separately therefore gives larger batches.
        let is_together = is_in_group_0
            && self.writer.room() == QUEUE_BYTES_MAX
            && chain.original.is_none()
            && chain.obstacle.is_none()
            && details.debit_version | details.credit_version == 0;
        let (key, note) = (derived(REQUEST_NOTE, chain.id, 0), encoded(&chain.note));
        let noted = self.send_note(key, first, &note)?;
        let legs = is_together.then(|| {
            let mut events = Events::default();
            events.transfer_after_note(first, details, key, &note);
            for (leg, details) in chain.legs.iter().zip(&chain.details).skip(1) {
                events.transfer(leg, details);
            }
            self.writer.submit_events(CREATE_TRANSFERS, events)
        });
        Ok((noted, legs.and_then(Result::ok)))
    }

    /// Books a transaction unless it has an outcome already. Returns `None` if it is booked.
    pub(super) async fn book(&self, chain: &Chain) -> Result<Option<Refusal>, Problem> {
        let (handler, holder) = (&self.handler, self.admitted.holder);
        let (destinations, is_remote) = handler
            .clients
            .destinations(chain.note.ledgers.iter().copied(), || true);
        let memory = memory_for(extras::event_count(&chain.details));
        let is_in_group_0 = !is_remote && destinations.iter().eq(&[Destination::Group(0)]);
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
        let (noted, legs) = self.announce(chain, is_in_group_0)?;
        let noted = stored(noted, chain.legs[0].ledger.get()).await?;
        if noted == PutStatus::ExistsWithDifferentAttachment {
            return Err(CONFLICT.because(CHANGED));
        }
        let outcome = async {
            let mut early = match legs {
                Some(sent) => Some(sent.await?),
                None => None,
            };
            // These results mean that the legs arrived before their note, or that the group cannot check notes. The
            // legs are then sent again.
            early.take_if(|results| {
                results[0].detail_status() == Some(DetailStatus::MalformedDetails)
            });
            let refusal = self
                .decide(&client, chain, noted == PutStatus::Exists, early)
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
        early: Early,
    ) -> Result<Option<Refusal>, Problem> {
        if is_repeated {
            match self.refusal(chain.id).await? {
                // A refusal that was stored while the cluster's format level was 6 can have this reason.
                Some(refusal) if refusal.is_of_stored_leg() => return Err(CONFLICT.because(TAKEN)),
                Some(refusal) => return Ok(Some(refusal)),
                None => {}
            }
            // If a leg's row is lost, the ledger may have forgotten its id, and would book that leg again.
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
            && let Some(refusal) = Box::pin(self.claim(chain, original)).await?
        {
            return Box::pin(self.refuse(client, chain, refusal)).await;
        }
        let refusal = match chain.obstacle {
            Some(reason) => Some(Refusal {
                leg: 0,
                reason: reason.to_owned(),
            }),
            None => self.send(client, chain, early).await?,
        };
        match refusal {
            Some(refusal) if chain.may_be_overtaken && refusal.is_of_ended_hold() => {
                Err(CONFLICT.because(OVERTAKEN))
            }
            Some(refusal) => Box::pin(self.refuse(client, chain, refusal)).await,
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
                let Some(again) = self.send(client, chain, None).await? else {
                    return Ok(None);
                };
                // Money has moved under this id, so a refusal would invite a second payment.
                if self.legs(chain.id, &chain.note).await?.is_empty() {
                    return Err(CONFLICT.because(TAKEN));
                }
                // The legs that change a hold depend on the hold's state, so they may differ in a repetition. Other
                // legs can differ only if the note of their request was lost.
                return match again.is_of_stored_leg() && chain.note.hold.is_none() {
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

    /// Writes a note (a write-once value) of this kind for an id. The caller needs the same right that the transfer
    /// `about` would require.
    pub(super) async fn write_note(
        &self,
        purpose: &str,
        id: u128,
        about: &Transfer,
        note: &impl serde::Serialize,
    ) -> Result<PutStatus, Problem> {
        let sent = self.send_note(derived(purpose, id, 0), about, &encoded(note))?;
        stored(sent, about.ledger.get()).await
    }

    fn send_note(
        &self,
        key: u128,
        about: &Transfer,
        note: &[u8],
    ) -> Result<Pending<CreateResult>, Problem> {
        let mut events = Events::default();
        events.note(key, about, note);
        Ok(self.writer.submit_events(PUT_ATTACHMENTS, events)?)
    }
}

fn encoded(note: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_vec(note).expect("it has no maps")
}
