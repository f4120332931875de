//! Translates between the operations of TigerBeetle clients before release 0.17 and the current
//! operations.
//!
//! | operation codes | releases | difference from the current operations |
//! |---|---|---|
//! | 129 to 136 | to 0.16.34 | a body is one batch, without a trailer |
//! | 129, 130, 138, 139 | to 0.16.78 | only failed events have a result: u32 index, u32 status |

use bytes::Bytes;

use crate::tigerbeetle::Release;
use crate::tigerbeetle::batches::{self, Batches};
use crate::tigerbeetle::operation::{
    BODY_BYTES_MAX, CREATE_ACCOUNTS, CREATE_TRANSFERS, LOOKUP_ACCOUNTS, Shape,
};

const FIRST_WITH_TRAILERS: Release = Release::new(0, 16, 35);
const FAILURE_BYTES: usize = 8;
/// The byte range of the status within a current result. `CREATED` is the status that means
/// success.
const STATUS: std::ops::Range<usize> = 8..12;
const CREATED: [u8; 4] = [0xff; 4];

/// An operation of a client before release 0.17, with the current operation that implements it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Older {
    /// The operation code that the older client uses.
    pub number: u8,
    /// The code of the equivalent current operation.
    pub present: u8,
    shape: Shape,
}

/// Returns the maximum body size in bytes for a client of this release. For the oldest clients, it
/// leaves space for the trailer that the translation adds.
#[must_use]
pub fn body_bytes_max(release: Release) -> usize {
    BODY_BYTES_MAX
        - if release < FIRST_WITH_TRAILERS {
            128
        } else {
            0
        }
}

impl Older {
    /// Returns the translation for the operation code `number`. Returns `None` if the code is not
    /// an older operation, or if `release` uses the current operations.
    #[must_use]
    pub fn of(release: Release, number: u8) -> Option<Self> {
        let present = match number {
            _ if release >= Release::MIN => return None,
            129 | 138 => CREATE_ACCOUNTS,
            130 | 139 => CREATE_TRANSFERS,
            131..=136 => LOOKUP_ACCOUNTS + (number - 131),
            _ => return None,
        };
        let shape = Shape {
            batched: number > 136,
            ..Shape::of(present)?
        };
        Some(Self {
            number,
            present,
            shape,
        })
    }

    /// Converts a request's body to the form of the current operation. A malformed body becomes an
    /// empty one, which every operation refuses.
    #[must_use]
    pub fn request(&self, body: Bytes) -> Bytes {
        let bytes = self.shape.event_bytes;
        match u16::try_from(body.len() / bytes) {
            _ if self.shape.batched => body,
            Ok(count) if body.len().is_multiple_of(bytes) => {
                let mut body = body.to_vec();
                batches::close(&mut body, 0, &[count], bytes);
                body.into()
            }
            _ => Bytes::new(),
        }
    }

    /// Converts the reply of the current operation to the form that the older client expects.
    ///
    /// # Panics
    /// Panics if `body` is not a valid list of batches.
    #[must_use]
    pub fn reply(&self, body: &Bytes) -> Bytes {
        let all = Batches::parse(body, self.shape.result_bytes)
            .expect("a reply of the present operation");
        if !matches!(self.present, CREATE_ACCOUNTS | CREATE_TRANSFERS) {
            return body.slice(..all.elements().len());
        }
        let (mut failures, mut counts) = (Vec::new(), Vec::new());
        for batch in all.iter() {
            let before = failures.len();
            for (index, result) in (0_u32..).zip(batch.chunks_exact(self.shape.result_bytes)) {
                if result[STATUS] != CREATED {
                    failures.extend_from_slice(&index.to_le_bytes());
                    failures.extend_from_slice(&result[STATUS]);
                }
            }
            counts.push(((failures.len() - before) / FAILURE_BYTES) as u16);
        }
        if self.shape.batched {
            batches::close(&mut failures, 0, &counts, FAILURE_BYTES);
        }
        failures.into()
    }
}

#[test]
fn failures_are_numbered_within_their_batches() {
    let result = |status: u32| [&[7; 8][..], &status.to_le_bytes(), &[0; 4]].concat();
    let mut body = [u32::MAX, u32::MAX, 46].map(result).concat();
    batches::close(&mut body, 0, &[1, 2], 16);
    let older = Older::of(FIRST_WITH_TRAILERS, 139).expect("transfers");
    assert_eq!(
        older.reply(&body.into())[..],
        [1, 0, 0, 0, 46, 0, 0, 0, 0xff, 0xff, 1, 0, 0, 0, 2, 0]
    );
}

#[test]
fn a_body_of_any_length_becomes_one_batch_or_none() {
    for older in (129..=136).map(|number| Older::of(Release::OLDEST, number).expect("known")) {
        for bytes in (0..400).chain([BODY_BYTES_MAX]) {
            let body = older.request(vec![1; bytes].into());
            let read = Batches::parse(&body, older.shape.event_bytes).ok();
            let is_whole = bytes.is_multiple_of(older.shape.event_bytes);
            assert_eq!(
                read.map(|read| (read.len(), read.elements().len())),
                is_whole.then_some((1, bytes))
            );
        }
    }
}
