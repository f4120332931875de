//! The compact text form of a position that covers many groups: the letter `p`, followed by bytes in URL-safe base64.
//!
//! The bytes begin with a CRC-32 of the rest, which detects a truncated text. These fields follow for each group:
//!
//! ```text
//! varint   8 x (the group's number - the previous group's) + 4 if split off + 2 with a change + 1 with an account
//! varint   the change's number         \
//! varint   the distance to its anchor   > with a change
//! 8 bytes  their hash                  /
//! varint   the account's timestamp XOR the previous account's  \ with an account
//! 4 bytes  the hash of its id                                  /
//! ```

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::{AccountCursor, InGroup, Position};
use crate::service::changes::cursor::Cursor;

pub(super) const PREFIX: char = 'p';

/// The maximum number of characters for one group. A group has four varints of up to ten bytes, and two hashes.
pub(super) const GROUP_CHARACTERS_MAX: usize = (4 * 10 + 8 + 4_usize).div_ceil(3) * 4;

const SPLIT_OFF: u128 = 4;
const HAS_CHANGE: u128 = 2;
const HAS_ACCOUNT: u128 = 1;

pub(super) fn encode(position: &Position) -> String {
    let (mut bytes, mut last_group, mut last_time) = (Vec::new(), 0, 0);
    for (&group, seen) in &position.0 {
        let flags = u128::from(seen.is_split_off) * SPLIT_OFF
            + u128::from(seen.change.is_some()) * HAS_CHANGE
            + u128::from(seen.account.is_some()) * HAS_ACCOUNT;
        push_varint(&mut bytes, 8 * u128::from(group - last_group) + flags);
        last_group = group;
        if let Some(change) = seen.change {
            push_varint(&mut bytes, change.number.into());
            push_varint(&mut bytes, change.distance.into());
            bytes.extend(change.hash.to_le_bytes());
        }
        if let Some(account) = seen.account {
            push_varint(&mut bytes, (account.timestamp ^ last_time).into());
            bytes.extend(account.hash.to_le_bytes());
            last_time = account.timestamp;
        }
    }
    let checked = [&crc32fast::hash(&bytes).to_le_bytes()[..], &bytes[..]].concat();
    format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(checked))
}

pub(super) fn decode(text: &str) -> Option<Position> {
    let checked = URL_SAFE_NO_PAD.decode(text.strip_prefix(PREFIX)?).ok()?;
    let mut fields = Fields(&checked);
    let crc = u32::from_le_bytes(fields.array()?);
    (crc == crc32fast::hash(fields.0)).then_some(())?;
    let (mut position, mut group, mut time) = (Position::default(), 0_u64, 0);
    while !fields.0.is_empty() {
        let head = fields.varint()?;
        group = group.checked_add(u64::try_from(head / 8).ok()?)?;
        let mut seen = InGroup {
            is_split_off: head & SPLIT_OFF != 0,
            ..InGroup::default()
        };
        if head & HAS_CHANGE != 0 {
            let number = fields.number()?;
            seen.change = Some(Cursor {
                number,
                distance: fields.number().filter(|distance| *distance <= number)?,
                hash: u64::from_le_bytes(fields.array()?),
            });
        }
        if head & HAS_ACCOUNT != 0 {
            time ^= fields.number()?;
            seen.account = Some(AccountCursor {
                timestamp: time,
                hash: u32::from_le_bytes(fields.array()?),
            });
        }
        position.0.insert(group, seen);
    }
    Some(position)
}

/// Appends a number as a varint: seven bits in each byte, the lowest first. The high bit says that another byte
/// follows.
fn push_varint(bytes: &mut Vec<u8>, mut number: u128) {
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
}

/// The bytes that are yet to be parsed.
struct Fields<'a>(&'a [u8]);

impl Fields<'_> {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }

    fn varint(&mut self) -> Option<u128> {
        let last = self.0.iter().take(10).position(|byte| *byte < 0x80)?;
        let bytes = self.0.split_off(..=last)?.iter();
        Some(bytes.rfold(0, |high, byte| high << 7 | u128::from(byte & 0x7f)))
    }

    fn number(&mut self) -> Option<u64> {
        self.varint()?.try_into().ok()
    }
}

#[cfg(test)]
mod tests {
    use foundation::split_mix::SplitMix64;

    use super::*;

    /// Returns a position with numbers of every size.
    fn any_position(random: &mut SplitMix64, groups: u64) -> Position {
        let mut any = || random.below(u64::MAX) >> random.below(64);
        let group = |_| {
            let (number, timestamp, hash) = (any(), any(), any());
            let change = Cursor {
                number,
                distance: any().min(number),
                hash,
            };
            let account = AccountCursor {
                timestamp,
                hash: hash as u32,
            };
            let seen = InGroup {
                change: (any() % 4 > 0).then_some(change),
                account: (any() % 4 > 0).then_some(account),
                is_split_off: any() % 2 == 0,
            };
            (any(), seen)
        };
        Position((0..groups).map(group).collect())
    }

    #[test]
    fn every_position_is_read_as_it_is_printed_and_a_part_of_a_packed_one_is_refused() {
        for seed in 0..200 {
            let mut random = SplitMix64::new(seed);
            let position = any_position(&mut random, seed);
            let text = position.to_string();
            assert!(text.len() <= Position::text_bytes_max(seed), "seed {seed}");
            assert_eq!(text.parse().as_ref(), Ok(&position), "seed {seed}");
            let packed = encode(&any_position(&mut random, seed + 1));
            let end = 1 + random.below(packed.len() as u64 - 1) as usize;
            assert_eq!(decode(&packed[..end]), None, "seed {seed}");
        }
    }

    #[test]
    fn any_bytes_with_the_right_checksum_are_refused_or_printed_alike() {
        for seed in 0..2_000 {
            let mut random = SplitMix64::new(seed);
            let bytes = Vec::from_iter((0..seed % 50).map(|_| random.below(256) as u8));
            let checked = [&crc32fast::hash(&bytes).to_le_bytes()[..], &bytes[..]].concat();
            if let Some(position) = decode(&format!("p{}", URL_SAFE_NO_PAD.encode(checked))) {
                assert_eq!(position.to_string().parse(), Ok(position), "seed {seed}");
            }
        }
    }

    #[test]
    fn a_long_position_that_is_not_packed_is_read_and_then_fits_into_a_url() {
        let group = |group: u64| {
            let time = 1_798_520_000_000_000_000 + group * 7_919_000_000;
            format!("{group}_120000-0-5f3c09d1a2b47e66_{time}-1a2b3c4d")
        };
        let plain = Vec::from_iter((0..2_000).map(group)).join(".");
        let position: Position = plain.parse().expect("it is well formed");
        assert!(position.to_string().len() < 65_000);
        assert_eq!(position.to_string().parse(), Ok(position));
    }
}
