//! The envelope: one frame that carries the messages of all groups from a core to its peer, and a
//! heartbeat.
//!
//! ```text
//! head: heartbeat (32) | count u32 | flags u8 | zeros (11) | entry | entry | ..
//! entry: group u64 | message_len u32 | bulk_len u32 | message | zeros to 16
//! bulk: the bulk of each entry, in order, with nothing between
//! ```
//!
//! - Liveness is tracked per pair of cores, not per group, so a thousand idle groups need only one
//!   heartbeat.
//! - The frame shares the messages' payloads (their bulk) and combines their known checksums, so it
//!   need not read long payloads.
//! - A received envelope is validated completely before its first message is returned.
//! - This module does not interpret the messages.

use bytes::Bytes;
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::checksum::Checksum;
use crate::frame::{BadHead, Kind, padded};
use crate::limits::{HEAD_BYTES_MAX, MESSAGE_BYTES_MAX, PEER_BULK_BYTES_MAX};
use crate::transport::{Frame, Outgoing};

/// The heartbeat at the start of every envelope. The receiver can compute the round-trip time on
/// its own clock, as `now - echo - echo_delay`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Heartbeat {
    /// The envelope's sequence number on this connection. Only the low 48 bits are sent.
    pub sequence: u64,
    /// The time on the sender's monotonic clock at which it began the envelope, in nanoseconds.
    pub sent_at: u64,
    /// The newest `sent_at` the sender has seen from its peer; 0 if none.
    pub echo: u64,
    /// The nanoseconds between the arrival of the heartbeat that `echo` refers to and `sent_at`.
    pub echo_delay: u64,
    /// True if the sender's log is out of space, so that it can neither acknowledge entries nor
    /// lead.
    pub is_full: bool,
    /// The health of the sending core, as measured by that core.
    pub fitness: Fitness,
}

/// The health of a core, as measured by the core itself. The default value means fully healthy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fitness {
    /// The delay of the core's event loop or the latency of its durable writes, whichever is
    /// longer, in milliseconds. It saturates at 255.
    pub delay_ms: u8,
    /// The number of this core's links to peers that are too unreliable for it to lead a group, or [`Fitness::LEAVING`]
    /// if the node is about to stop.
    pub unsteady_links: u8,
}

impl Fitness {
    /// The value of `unsteady_links` which announces that the node is about to stop.
    pub const LEAVING: u8 = u8::MAX;
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct WireStart {
    /// The sequence number in the low 48 bits, and the `Fitness` in the high 16 bits. Earlier versions ignore the high
    /// bits.
    sequence: U64,
    sent_at: U64,
    echo: U64,
    echo_delay: U64,
    count: U32,
    flags: u8,
    reserved: [u8; 11],
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct WireEntry {
    group: U64,
    message_len: U32,
    bulk_len: U32,
}

const FLAG_FULL: u8 = 1;
const SEQUENCE_BITS: u32 = 48;
const SEQUENCE_MASK: u64 = (1 << SEQUENCE_BITS) - 1;
const START_BYTES: usize = size_of::<WireStart>();
const ENTRY_BYTES: usize = size_of::<WireEntry>();
const _: () = assert!(START_BYTES == 48 && ENTRY_BYTES == 16);
const _: () = assert!(START_BYTES + ENTRY_BYTES + MESSAGE_BYTES_MAX <= HEAD_BYTES_MAX);

/// Collects the messages that one turn of the event loop sends to one peer. Each core has one builder
/// per peer, and reuses the builder's memory.
#[derive(Debug, Default)]
pub struct EnvelopeBuilder {
    start: Option<Heartbeat>,
    head: Vec<u8>,
    bulk: Vec<Bytes>,
    bulk_bytes: usize,
    checksum: Checksum,
    count: u32,
}

impl EnvelopeBuilder {
    /// Returns an empty builder.
    pub fn new() -> EnvelopeBuilder {
        EnvelopeBuilder::default()
    }

    /// Takes over the memory of a frame that was sent (`Transport::spare`).
    pub fn reuse(&mut self, spare: Outgoing) {
        if self.start.is_none() && self.head.capacity() < spare.head.capacity() {
            self.head = spare.head;
            self.bulk = spare.bulk;
        }
    }

    /// Returns whether the builder has no memory for the next envelope, so that
    /// [`EnvelopeBuilder::reuse`] would save an allocation.
    pub fn is_bare(&self) -> bool {
        self.start.is_none() && self.head.capacity() == 0
    }

    /// Begins an envelope, and discards any unfinished envelope.
    pub fn begin(&mut self, heartbeat: Heartbeat) {
        self.start = Some(heartbeat);
        self.head.clear();
        self.head.resize(START_BYTES, 0);
        self.bulk.clear();
        self.bulk_bytes = 0;
        self.checksum = Checksum::new();
        self.count = 0;
    }

    /// Adds a message of `group` and its bulk, which is given as pieces with their CRC-32s. Returns
    /// false, and adds nothing, if the message does not fit. The caller then finishes this envelope
    /// and begins another.
    ///
    /// # Panics
    /// Panics if no envelope was begun, or if the message or its bulk would not fit into an empty
    /// one.
    pub fn push(
        &mut self,
        group: u64,
        message: &[u8],
        bulk: impl IntoIterator<Item = (Bytes, u32)>,
    ) -> bool {
        assert!(
            self.start.is_some(),
            "an envelope is begun before a message is added"
        );
        assert!(
            message.len() <= MESSAGE_BYTES_MAX,
            "a message over the limit"
        );
        if self.head.len() + ENTRY_BYTES + padded(message.len()) > HEAD_BYTES_MAX {
            return false;
        }
        let before = (self.bulk.len(), self.bulk_bytes, self.checksum.clone());
        for (piece, crc) in bulk {
            if self.bulk_bytes + piece.len() > PEER_BULK_BYTES_MAX {
                assert!(
                    before.1 > 0,
                    "the bulk of one message over the limit of a frame"
                );
                self.bulk.truncate(before.0);
                (self.bulk_bytes, self.checksum) = (before.1, before.2);
                return false;
            }
            self.checksum.append(&piece, crc);
            self.bulk_bytes += piece.len();
            if !piece.is_empty() {
                self.bulk.push(piece);
            }
        }
        let length = |len: usize| U32::new(u32::try_from(len).expect("within the limits"));
        let entry = WireEntry {
            group: group.into(),
            message_len: length(message.len()),
            bulk_len: length(self.bulk_bytes - before.1),
        };
        self.head.extend_from_slice(entry.as_bytes());
        self.head.extend_from_slice(message);
        self.head.resize(padded(self.head.len()), 0);
        self.count += 1;
        true
    }

    /// Finishes the envelope and returns it as a frame. Without messages, it is only a heartbeat.
    ///
    /// # Panics
    /// Panics if no envelope was begun.
    pub fn finish(&mut self) -> Outgoing {
        let heartbeat = self
            .start
            .take()
            .expect("an envelope is begun before it is finished");
        let start = WireStart {
            sequence: sequence_and_fitness(&heartbeat).into(),
            sent_at: heartbeat.sent_at.into(),
            echo: heartbeat.echo.into(),
            echo_delay: heartbeat.echo_delay.into(),
            count: self.count.into(),
            flags: if heartbeat.is_full { FLAG_FULL } else { 0 },
            reserved: [0; 11],
        };
        self.head[..START_BYTES].copy_from_slice(start.as_bytes());
        Outgoing {
            kind: Kind::ENVELOPE,
            head: std::mem::take(&mut self.head),
            bulk: std::mem::take(&mut self.bulk),
            bulk_crc: self.checksum.value(),
            token: 0,
        }
    }
}

fn sequence_and_fitness(heartbeat: &Heartbeat) -> u64 {
    let Fitness {
        delay_ms,
        unsteady_links,
    } = heartbeat.fitness;
    let fitness = u64::from(unsteady_links) << 8 | u64::from(delay_ms);
    fitness << SEQUENCE_BITS | heartbeat.sequence & SEQUENCE_MASK
}

/// A received envelope whose entire structure has been validated.
#[derive(Clone, Debug)]
pub struct Envelope {
    /// The sender's heartbeat.
    pub heartbeat: Heartbeat,
    /// The number of messages in the envelope.
    pub count: u32,
    head: Bytes,
    bulk: Bytes,
}

/// One message of an envelope. The message and its bulk both point into the receive buffer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMessage {
    /// The group to which the message belongs.
    pub group: u64,
    /// The encoded message, which begins at an address divisible by 16.
    pub message: Bytes,
    /// The message's payload, such as the bytes of log entries.
    pub bulk: Bytes,
}

impl Envelope {
    /// Validates the structure of a received frame's head and bulk, and returns them as an
    /// envelope.
    pub fn parse(frame: &Frame) -> Result<Envelope, BadHead> {
        let (start, mut rest) = WireStart::read_from_prefix(&frame.head).map_err(|_| BadHead)?;
        if start.flags & !FLAG_FULL != 0 || start.reserved != [0; 11] {
            return Err(BadHead);
        }
        let mut bulk_bytes = 0u64;
        for _ in 0..start.count.get() {
            let (entry, tail) = WireEntry::read_from_prefix(rest).map_err(|_| BadHead)?;
            let message_len = entry.message_len.get() as usize;
            if message_len > MESSAGE_BYTES_MAX || padded(message_len) > tail.len() {
                return Err(BadHead);
            }
            if tail[message_len..padded(message_len)]
                .iter()
                .any(|&byte| byte != 0)
            {
                return Err(BadHead);
            }
            rest = &tail[padded(message_len)..];
            bulk_bytes += u64::from(entry.bulk_len.get());
        }
        if !rest.is_empty() || bulk_bytes != frame.bulk.len() as u64 {
            return Err(BadHead);
        }
        let heartbeat = Heartbeat {
            sequence: start.sequence.get() & SEQUENCE_MASK,
            sent_at: start.sent_at.get(),
            echo: start.echo.get(),
            echo_delay: start.echo_delay.get(),
            is_full: start.flags & FLAG_FULL != 0,
            fitness: Fitness {
                delay_ms: (start.sequence.get() >> SEQUENCE_BITS) as u8,
                unsteady_links: (start.sequence.get() >> (SEQUENCE_BITS + 8)) as u8,
            },
        };
        Ok(Envelope {
            heartbeat,
            count: start.count.get(),
            head: frame.head.clone(),
            bulk: frame.bulk.clone(),
        })
    }

    /// Returns the messages in the order in which they were added.
    pub fn messages(&self) -> GroupMessages<'_> {
        GroupMessages {
            envelope: self,
            left: self.count,
            head_at: START_BYTES,
            bulk_at: 0,
        }
    }
}

/// Iterates over the messages of an [`Envelope`].
#[derive(Clone, Debug)]
pub struct GroupMessages<'a> {
    envelope: &'a Envelope,
    left: u32,
    head_at: usize,
    bulk_at: usize,
}

impl Iterator for GroupMessages<'_> {
    type Item = GroupMessage;

    fn next(&mut self) -> Option<GroupMessage> {
        self.left = self.left.checked_sub(1)?;
        let Envelope { head, bulk, .. } = self.envelope;
        let (entry, _) =
            WireEntry::read_from_prefix(&head[self.head_at..]).expect("checked by parse");
        let message = self.head_at + ENTRY_BYTES
            ..self.head_at + ENTRY_BYTES + entry.message_len.get() as usize;
        let bulk_end = self.bulk_at + entry.bulk_len.get() as usize;
        let group_message = GroupMessage {
            group: entry.group.get(),
            message: head.slice(message.clone()),
            bulk: bulk.slice(self.bulk_at..bulk_end),
        };
        self.head_at = message.start + padded(message.len());
        self.bulk_at = bulk_end;
        Some(group_message)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left as usize, Some(self.left as usize))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checksum::crc;

    fn received(frame: Outgoing) -> Frame {
        let bulk = Bytes::from(frame.bulk.concat());
        assert_eq!(frame.bulk_crc, crc(&bulk));
        Frame {
            kind: frame.kind,
            head: frame.head.into(),
            bulk,
            bulk_crc: frame.bulk_crc,
            began_at: 0,
            arrived_at: 0,
        }
    }

    fn piece(byte: u8, len: usize) -> (Bytes, u32) {
        let piece = Bytes::from(vec![byte; len]);
        let sum = crc(&piece);
        (piece, sum)
    }

    const HEARTBEAT: Heartbeat = Heartbeat {
        sequence: 1,
        sent_at: 2,
        echo: 3,
        echo_delay: 4,
        is_full: true,
        fitness: Fitness {
            delay_ms: 5,
            unsteady_links: Fitness::LEAVING,
        },
    };

    #[test]
    fn messages_of_many_groups_round_trip() {
        let mut builder = EnvelopeBuilder::new();
        for round in 0..3 {
            builder.begin(HEARTBEAT);
            assert!(builder.push(7, b"vote", []));
            assert!(builder.push(8, b"", [piece(1, 5), piece(2, 0), piece(3, 20_000)]));
            assert!(builder.push(u64::MAX, &[9; 33], [piece(4, 9000)]));
            let frame = received(builder.finish());
            let envelope = Envelope::parse(&frame).expect("what was built");
            assert_eq!(
                (envelope.heartbeat, envelope.count),
                (HEARTBEAT, 3),
                "round {round}"
            );
            let messages: Vec<_> = envelope.messages().collect();
            assert_eq!(
                messages[0],
                GroupMessage {
                    group: 7,
                    message: "vote".into(),
                    bulk: Bytes::new()
                }
            );
            assert_eq!((messages[1].group, messages[1].bulk.len()), (8, 20_005));
            assert_eq!(&messages[2].message[..], &[9; 33]);
            assert_eq!(&messages[2].bulk[..], &[4; 9000]);
            builder.reuse(Outgoing {
                head: vec![0; 99],
                ..Outgoing::default()
            });
        }
    }

    #[test]
    fn what_does_not_fit_leaves_no_trace() {
        let mut builder = EnvelopeBuilder::new();
        builder.begin(HEARTBEAT);
        assert!(builder.push(1, b"a", [piece(1, PEER_BULK_BYTES_MAX - 10)]));
        assert!(!builder.push(2, b"b", [piece(2, 5), piece(3, 6)]));
        assert!(builder.push(3, b"c", [piece(4, 10)]));
        let frame = received(builder.finish());
        let groups: Vec<_> = Envelope::parse(&frame)
            .expect("built")
            .messages()
            .map(|group_message| group_message.group)
            .collect();
        assert_eq!(groups, [1, 3]);
        builder.begin(HEARTBEAT);
        let pushed = (0..10)
            .take_while(|&group| builder.push(group, &[0; MESSAGE_BYTES_MAX], []))
            .count();
        assert_eq!(pushed, 3, "heads are bounded too");
        Envelope::parse(&received(builder.finish())).expect("built");
    }

    #[test]
    fn a_lying_head_is_refused() {
        let mut builder = EnvelopeBuilder::new();
        builder.begin(HEARTBEAT);
        assert!(builder.push(7, b"vote", [piece(1, 16)]));
        let good = received(builder.finish());
        let check = |change: &dyn Fn(&mut Vec<u8>), what: &str| {
            let mut head = good.head.to_vec();
            change(&mut head);
            let bad = Frame {
                head: head.into(),
                ..good.clone()
            };
            assert!(Envelope::parse(&bad).is_err(), "{what}");
        };
        check(&|head| head[32] = 2, "more entries than there are");
        check(&|head| head[32] = 0, "fewer entries than there are");
        check(&|head| head[36] = 2, "an unknown flag");
        check(&|head| head[37] = 1, "reserved bytes");
        check(&|head| head[56] = 200, "a message beyond the end");
        check(&|head| head[59] = 255, "a message beyond all limits");
        check(&|head| head[60] = 15, "bulk left over");
        check(&|head| head[63] = 255, "bulk beyond the end");
        check(&|head| head[79] = 1, "padding");
        check(&|head| head.truncate(40), "half a heartbeat");
        check(&|head| head.truncate(70), "half an entry");
        check(&|head| head.extend([0; 16]), "something behind the end");
    }
}
