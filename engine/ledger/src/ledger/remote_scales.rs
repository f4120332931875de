//! Ensures that every region defines a ledger with the same scale (number of decimal places) as the region that keeps
//! the ledger.
//!
//! The nodes learn those scales from the regions' reports, at different times. So the leader writes the scale that it
//! knows into the event that defines the ledger, and all replicas validate the event against that value. A read shows
//! the scale that the answering node knows.

use zerocopy::FromBytes;

use crate::ledger::Ledger;
use crate::records::details::RemoteScales;
use crate::records::pieces::{Subject, is_piece};
use crate::records::transfer::Transfer;

impl Ledger {
    /// Lets this replica learn the scales of the ledgers that other regions keep.
    pub fn follow_scales(&mut self, scales: RemoteScales) {
        self.remote_scales = Some(scales);
    }

    /// Sets the `amount` of each ledger definition in a body of `put_attachments`, overwriting what the client has
    /// sent.
    ///
    /// The value is the ledger's scale in its own region plus 1, or 0 if that scale is unknown. `copy` is the changed
    /// payload, which begins with the body.
    pub(super) fn stamp_scales(&self, payload: &[u8], body: &[u8], copy: &mut Option<Vec<u8>>) {
        let events = <[Transfer]>::ref_from_bytes(body).unwrap_or_default();
        for (nth, event) in events.iter().enumerate() {
            if is_piece(event) || event.code != Subject::Ledger as u16 {
                continue;
            }
            let known = (self.remote_scales.as_ref()).zip(u32::try_from(event.id.get()).ok());
            let scale = known.and_then(|(scale_of, ledger)| scale_of(ledger));
            let stamp = scale.map_or(0, |scale| u128::from(scale) + 1);
            if event.amount != stamp {
                let bytes = &mut copy.get_or_insert_with(|| payload.to_vec())[..body.len()];
                let copies = <[Transfer]>::mut_from_bytes(bytes).expect("the original has them");
                copies[nth].amount.set(stamp);
            }
        }
    }
}
