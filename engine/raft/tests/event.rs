//! The events of a fault schedule, and their decoding from arbitrary bytes.

/// One event of a schedule. Each of its numbers selects a node or a packet, modulo the count of nodes or packets.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Event {
    Deliver(u16),
    Duplicate(u16),
    Lose(u16),
    Complete(u8),
    Pass(u8),
    Propose(u8),
    Crash(u8),
    Restart(u8),
    Sever(u8, u8),
    Heal,
    Compact(u8),
    Transfer(u8, u8),
    Read(u8),
    Member(u8, u8),
    Sizes(u8, u8),
    Campaign(u8),
    QuorumRead(u16),
    LoseEntries(u8, u8),
    LoseDisk(u8),
    PutAside(u8),
    PutBack(u8),
}

impl Event {
    /// Decodes the next event from one byte for its kind and further bytes for its numbers. More
    /// byte values map to the kinds that should be frequent.
    pub(crate) fn read(bytes: &mut impl Iterator<Item = u8>) -> Option<Self> {
        let kind = bytes.next()?;
        let mut byte = || bytes.next();
        let event = match kind % 91 {
            0..30 => Event::Deliver(u16::from(byte()?)),
            30..32 => Event::Duplicate(u16::from(byte()?)),
            32..34 => Event::Lose(u16::from(byte()?)),
            34..49 => Event::Complete(byte()?),
            49..57 => Event::Pass(byte()? % 11 + 1),
            57..67 => Event::Propose(byte()?),
            67..69 => Event::Crash(byte()?),
            69..72 => Event::Restart(byte()?),
            72 => Event::Sever(byte()?, byte()?),
            73 => Event::Heal,
            74..76 => Event::Compact(byte()?),
            76 => Event::Transfer(byte()?, byte()?),
            77..80 => Event::Read(byte()?),
            80..82 => Event::Member(byte()?, byte()?),
            82 => Event::Sizes(byte()?, byte()?),
            83 => Event::Campaign(byte()?),
            84..87 => Event::QuorumRead(u16::from(byte()?)),
            87 => Event::LoseEntries(byte()?, byte()?),
            88 => Event::LoseDisk(byte()?),
            89 => Event::PutAside(byte()?),
            _ => Event::PutBack(byte()?),
        };
        Some(event)
    }
}
