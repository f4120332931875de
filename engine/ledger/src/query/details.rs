//! The lookup of details, definitions of ledgers and notes.

use rules::rights::Right;
use zerocopy::little_endian::{U64, U128};
use zerocopy::{FromBytes, FromZeros, IntoBytes};

use super::holds::EndSearch;
use super::{ROW, SEARCH, cursor};
use crate::chapter::balances::Side;
use crate::chapter::event_row::RowKind;
use crate::execute::attachments::note_id;
use crate::records::detail_lookup::{DetailKey, DetailPart};
use crate::records::details::{HoldState, LedgerDefinition, RemoteScales};
use crate::records::encryption::{Key, apply_keystream};
use crate::records::erasure::ErasurePage;
use crate::records::pieces::{CLUSTER_NOTE_KEY_MIN, PIECE_BYTES, Subject};
use crate::records::row::TransferRow;
use crate::records::transfer::TransferFlags;
use crate::tables::active_rules::Permit;
use crate::tables::books::Books;
use crate::tables::cursors::Cursor;
use crate::tables::outcomes::Ended;

/// Begins `lookup_details`, which skips unknown keys, and accounts that have never had details.
pub(crate) fn lookup(
    permit: Permit,
    is_first_group: bool,
    scales: Option<RemoteScales>,
) -> Box<dyn Cursor> {
    let (mut done, mut current) = (0, None);
    cursor(move |slice| {
        let keys = <[DetailKey]>::ref_from_bytes(slice.body).unwrap_or_default();
        let mut previous: Option<Found> = None;
        for key in keys.iter().skip(done) {
            let mut cost = SEARCH;
            // Consecutive keys ask for the remaining parts of one attachment. Reuse the previous key's result, so that
            // the attachment is decoded only once.
            let same = previous.take().filter(|one| {
                key.offset != 0
                    && DetailKey {
                        offset: key.offset,
                        ..one.part.key
                    }
                    .as_bytes()
                        == key.as_bytes()
            });
            if let Some(mut found) = current.take().or(same).or_else(|| {
                let mut found = Found::of(slice.books, key, &permit, is_first_group)?;
                if let Some(scales) = &scales {
                    found.take_remote_scale(scales);
                }
                Some(found)
            }) {
                if found
                    .end
                    .as_mut()
                    .is_some_and(|end| !end.advance(slice, &mut found.part))
                {
                    current = Some(found);
                    return false;
                }
                slice
                    .reply
                    .extend_from_slice(found.part_for(key).as_bytes());
                cost += ROW * (1 + found.attachment.len() / PIECE_BYTES);
                previous = Some(found);
            }
            done += 1;
            if !(slice.spend)(cost) {
                break;
            }
        }
        done >= keys.len()
    })
}

/// The rows of the table of erasures that one page covers.
const ERASURE_PAGE_ROWS: usize = 8_192;

/// Answers `get_erasures`. A row never changes its position, so paging misses no erasure that happened before the first
/// page was read.
pub(crate) fn erasures(books: &Books, request: &[U64]) -> Vec<u8> {
    let [after, first] = [0, 1].map(|at| request.get(at).map_or(0, |number| number.get()));
    let (table, newest) = (
        &books.account_details.erasures.rows,
        books.account_details.erased_at,
    );
    let first = if newest > after {
        table.len().min(first as usize)
    } else {
        table.len()
    };
    let end = table.len().min(first + ERASURE_PAGE_ROWS);
    let next = if end < table.len() { end as u64 } else { 0 };
    let page = ErasurePage {
        newest: newest.into(),
        next: next.into(),
    };
    let mut reply = page.as_bytes().to_vec();
    let later = (first..end)
        .map(|row| table.get(row))
        .filter(|one| one.time > after);
    later.for_each(|erasure| reply.extend_from_slice(erasure.as_bytes()));
    reply
}

/// The result for one key. If the key names a pending transfer that has ended, `end` searches for the row that ended
/// it. That search must finish before the result is sent.
#[derive(Clone)]
struct Found {
    part: DetailPart,
    attachment: Vec<u8>,
    end: Option<EndSearch>,
}

impl Found {
    /// If another region keeps the ledger, replaces the scale (number of decimal places) in the ledger's definition
    /// with that region's scale.
    fn take_remote_scale(&mut self, scale_of: &RemoteScales) {
        let subject = Subject::of(self.part.key.subject.get());
        if matches!(subject, Some(Subject::Ledger | Subject::NthLedger))
            && let Some(mut definition) = LedgerDefinition::take(&mut &self.attachment[..])
            && let Some(scale) = scale_of(definition.ledger)
        {
            definition.scale = scale;
            self.attachment = definition.encode();
        }
    }

    fn of(books: &Books, key: &DetailKey, permit: &Permit, is_first_group: bool) -> Option<Self> {
        let (id, mut found) = (
            key.id.get(),
            Self {
                part: DetailPart {
                    key: *key,
                    ..DetailPart::new_zeroed()
                },
                attachment: Vec::new(),
                end: None,
            },
        );
        let shows = |ledger: u32| [0, ledger].contains(&key.ledger.get()) && permit.shows(ledger);
        let may_use = |ledger| {
            [Right::Read, Right::Pay, Right::Open]
                .into_iter()
                .any(|right| permit.allows(right, ledger))
        };
        let definition = |one: &LedgerDefinition| may_use(one.ledger).then(|| one.encode());
        found.attachment = match Subject::of(key.subject.get())? {
            Subject::Transfer => {
                let row = books.transfers.find_transfer(id)?;
                let attachment = found.read_transfer(books, row, shows)?;
                if key.offset == 0 {
                    found.read_effects(books, row);
                }
                attachment
            }
            // A change stays in the group that created it, even if the change's ledger moves.
            Subject::Change if id < books.transfers.len() as u128 => {
                found.read_transfer(books, TransferRow(id as u64), |ledger| {
                    permit.allows(Right::Read, ledger)
                })?
            }
            Subject::Account => found.read_account(books, id, shows)?,
            Subject::DateZones => found.read_zones(books, id, shows)?,
            Subject::DistantDates => distant_dates(books, id, shows)?,
            Subject::Ledger => definition(books.definitions.find(id.try_into().ok()?)?)?,
            // A definition that the client may not see is returned empty, because a missing result would look like the
            // end of the list.
            Subject::NthLedger => definition(books.definitions.all.get(usize::try_from(id).ok()?)?)
                .unwrap_or_default(),
            Subject::Note if is_first_group => found.read_note(books, id, may_use)?,
            Subject::LastReplacement if books.features.details => {
                found.part.timestamp.set(books.account_details.changed_at);
                Vec::new()
            }
            Subject::LastLoss => {
                found.part.timestamp.set(books.transfers.last_loss()?);
                Vec::new()
            }
            Subject::Readable => permit
                .allows(Right::Read, key.ledger.get())
                .then(Vec::new)?,
            Subject::ReadRights => {
                found.part.timestamp.set(permit.hash_of_readable());
                Vec::new()
            }
            Subject::LedgerState => ledger_state(books, id.try_into().ok()?, permit)?,
            Subject::Change | Subject::Note | Subject::LastReplacement => return None,
        };
        Some(found)
    }

    fn part_for(&self, key: &DetailKey) -> DetailPart {
        let mut part = DetailPart {
            key: *key,
            length: (self.attachment.len() as u16).into(),
            ..self.part
        };
        let rest = self.attachment.iter().skip(key.offset.get().into());
        part.bytes
            .iter_mut()
            .zip(rest)
            .for_each(|(byte, value)| *byte = *value);
        part
    }

    /// Copies a transfer's timestamp and value date into the result, and returns its attachment.
    fn read_transfer(
        &mut self,
        books: &Books,
        row: TransferRow,
        shows: impl Fn(u32) -> bool,
    ) -> Option<Vec<u8>> {
        let event = books.transfers.event(row);
        (event.kind() == RowKind::Transfer && shows(event.fields().ledger.get())).then_some(())?;
        let (terms, attachment) = books.transfers.details_of(row);
        (self.part.timestamp, self.part.value_date) = (event.fields().timestamp, terms.value_date);
        Some(attachment)
    }

    /// Copies the balances after a transfer into the result, and also its state if it is a pending transfer.
    fn read_effects(&mut self, books: &Books, row: TransferRow) {
        let (both, transfer) = (books.transfers.balances(row), books.transfers.row(row));
        self.part.balances = [Side::Debit, Side::Credit].map(|side| both.side(side).map(U128::new));
        if !transfer.flags().has(TransferFlags::PENDING) {
            return;
        }
        let state = match books.outcome(row) {
            None => HoldState::Open,
            Some(Ended::Posted) => HoldState::Posted,
            Some(Ended::Voided) => HoldState::Voided,
            Some(Ended::Expired) => HoldState::Expired,
        };
        self.part.hold.set(state as u16);
        if state != HoldState::Open && self.part.key.wants_ending != 0 {
            self.end = Some(EndSearch::new(books, row, &transfer, state));
        }
    }

    /// Copies a note's timestamp into the result, and returns its bytes.
    fn read_note(
        &mut self,
        books: &Books,
        key: u128,
        may_use: impl Fn(u32) -> bool,
    ) -> Option<Vec<u8>> {
        let row = books.transfers.row_of(note_id(key))?;
        let event = books.transfers.event(row);
        (event.note_ledger()).filter(|ledger| key >= CLUSTER_NOTE_KEY_MIN || may_use(*ledger))?;
        self.part.timestamp.set(event.as_trail_key()?.1);
        Some(books.transfers.pieces_at(row.0 as usize + 1).1)
    }

    /// Returns an account's closed zones (summaries of transfers with distant value dates). By comparing the end of the
    /// last zone, a reader can tell whether the zones have changed between two requests.
    fn read_zones(
        &mut self,
        books: &Books,
        id: u128,
        shows: impl Fn(u32) -> bool,
    ) -> Option<Vec<u8>> {
        let zones = books.account_details.zones.of(id);
        self.part.timestamp = zones.last()?.last;
        shows(ledger_of(books, id)?).then(|| zones.as_bytes().to_vec())
    }

    /// Returns an account's decrypted attachment, and copies two facts into the result: when the attachment last
    /// changed, and how far the account's value dates lie from their booking times.
    ///
    /// Distant value dates are tracked separately and do not count.
    fn read_account(
        &mut self,
        books: &Books,
        id: u128,
        shows: impl Fn(u32) -> bool,
    ) -> Option<Vec<u8>> {
        let entry = books.account_details.entries.find(id)?;
        shows(ledger_of(books, id)?).then_some(())?;
        (self.part.timestamp, self.part.value_date_spread) =
            (entry.changed_at, entry.value_date_spread);
        // When a backup is replayed, an erased key is already missing before the replay reaches the erasure.
        let is_wanted = self.part.key.skips_attachment == 0 && entry.key != Key::default();
        let first = entry.position.get().checked_sub(1).filter(|_| is_wanted);
        let mut attachment =
            first.map_or_else(Vec::new, |row| books.transfers.pieces_at(row as usize).1);
        apply_keystream(&entry.key, &mut attachment);
        Some(attachment)
    }
}

/// Returns the state of one of the group's ledgers to a client that has any right in it.
fn ledger_state(books: &Books, ledger: u32, permit: &Permit) -> Option<Vec<u8>> {
    let state = (books.ledger_states.find(ledger)).filter(|_| permit.is_own(ledger))?;
    let has_right = (Right::ALL.iter()).any(|(_, right)| permit.allows(*right, ledger));
    has_right.then(|| state.as_bytes().to_vec())
}

fn ledger_of(books: &Books, account: u128) -> Option<u32> {
    Some(books.accounts.row(books.accounts.find(account)?).ledger)
}

fn distant_dates(books: &Books, account: u128, shows: impl Fn(u32) -> bool) -> Option<Vec<u8>> {
    let dates = books.account_details.distant_dates.find(account)?;
    shows(ledger_of(books, account)?).then(|| dates.stretches.as_bytes().to_vec())
}
