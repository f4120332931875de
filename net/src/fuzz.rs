//! Entry points for fuzz targets and property tests, which run this crate's decoders on arbitrary
//! bytes.
//!
//! They check that no decoder panics, and that accepted input encodes to the same bytes again. The
//! decoders of TigerBeetle's protocol have their own checks, `tigerbeetle::reader::check` and
//! `tigerbeetle::batches::check`.

use bytes::Bytes;

use crate::checksum::crc;
use crate::demand::Demand;
use crate::envelope::{Envelope, EnvelopeBuilder};
use crate::fetch::{FetchHead, PartHead};
use crate::frame::Kind;
use crate::handshake::{Hello, Welcome};
use crate::inbound::Inbound;
use crate::inspect::{InspectHead, ReportHead};
use crate::limits::FrameLimits;
use crate::pool::Pool;
use crate::refusal::Refusal;
use crate::request::{ReplyHead, RequestHead};
use crate::tls::certificate::Certificate;
use crate::tls::name::Name;
use crate::tls::revoked::Revoked;
use crate::tls::stream::begins_tls;
use crate::transport::Frame;

/// The size in bytes of the receive buffer pool that `check_stream` uses.
const POOL_BYTES: usize = 64 << 20;

/// Decodes the bytes as the head (the message fields) of every kind of frame, and returns how many decoders accepted
/// them.
///
/// # Panics
/// Panics if an accepted head encodes to different bytes.
#[must_use]
pub fn check_head(head: &[u8]) -> usize {
    let again = [
        Hello::decode(head).ok().map(|hello| hello.encode().head),
        Welcome::decode(head)
            .ok()
            .map(|welcome| welcome.encode().head),
        Refusal::decode(head)
            .ok()
            .map(|refusal| refusal.encode().head),
        RequestHead::decode(head)
            .ok()
            .map(|request| request.encode().to_vec()),
        ReplyHead::decode(head)
            .ok()
            .map(|reply| reply.encode().to_vec()),
        InspectHead::decode(head)
            .ok()
            .map(|inspect| inspect.encode().to_vec()),
        ReportHead::decode(head)
            .ok()
            .map(|report| report.encode().to_vec()),
    ];
    let field = RequestHead::decode(head).map_or(0, |request| request.group);
    if let Some((demand, group)) = Demand::decode(field) {
        assert_eq!(demand.encode(group), field);
    }
    let accepted = again.iter().flatten();
    accepted.clone().for_each(|again| assert_eq!(again, head));
    let others =
        usize::from(FetchHead::decode(head).is_ok()) + usize::from(PartHead::decode(head).is_ok());
    accepted.count() + others
}

/// Parses the bytes as a certificate, as a holder's name, as a revocation list, and as the start of
/// a TLS connection. Returns whether they are a valid certificate.
///
/// # Panics
/// Panics if an accepted name is formatted differently, or if appending bytes changes whether a connection is detected
/// as TLS.
#[must_use]
pub fn check_certificate(bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(bytes);
    if let Ok(name) = text.parse::<Name>() {
        assert_eq!(name.to_string(), text);
    }
    if let Ok(list) = text.parse::<Revoked>() {
        assert!(list.len() <= text.lines().count());
    }
    let verdict = begins_tls(bytes);
    for end in 0..bytes.len().min(16) {
        let earlier = begins_tls(&bytes[..end]);
        assert!(earlier.is_none() || earlier == verdict);
    }
    match Certificate::read(&bytes.into()) {
        Ok(certificate) => {
            let name = certificate.name;
            assert_eq!(name.to_string().parse(), Ok(name));
            true
        }
        Err(_) => false,
    }
}

/// Parses a frame's head and bulk (its payload) as an ENVELOPE frame, and returns whether they are valid.
///
/// # Panics
/// Panics if an accepted envelope encodes to different bytes.
#[must_use]
pub fn check_envelope(head: Bytes, bulk: Bytes) -> bool {
    let bulk_crc = crc(&bulk);
    let frame = Frame {
        kind: Kind::ENVELOPE,
        head,
        bulk,
        bulk_crc,
        began_at: 0,
        arrived_at: 0,
    };
    let Ok(envelope) = Envelope::parse(&frame) else {
        return false;
    };
    let mut builder = EnvelopeBuilder::new();
    builder.begin(envelope.heartbeat);
    for group_message in envelope.messages() {
        let sum = crc(&group_message.bulk);
        assert!(builder.push(
            group_message.group,
            &group_message.message,
            [(group_message.bulk, sum)]
        ));
    }
    let again = builder.finish();
    assert_eq!(
        (Bytes::from(again.head), Bytes::from(again.bulk.concat())),
        (frame.head, frame.bulk)
    );
    assert_eq!(again.bulk_crc, bulk_crc);
    true
}

/// Parses a stream of frames that arrives in pieces of `cut` bytes, and decodes the head of each
/// frame.
///
/// # Panics
/// Panics if the parser continues after an error, or if a head encodes to different bytes.
pub fn check_stream(stream: &[u8], cut: usize) {
    let mut inbound = Inbound::new(Pool::new(POOL_BYTES), FrameLimits::PEER, 0);
    for piece in stream.chunks(cut.max(1)) {
        let mut piece = piece;
        while !piece.is_empty() {
            let Ok(space) = inbound.space() else { return };
            let count = space.len().min(piece.len());
            space[..count].copy_from_slice(&piece[..count]);
            inbound.filled(count, 0);
            piece = &piece[count..];
            loop {
                match inbound.next_frame() {
                    Ok(Some(frame)) => {
                        let _ = check_head(&frame.head);
                        let _ = check_envelope(frame.head, frame.bulk);
                    }
                    Ok(None) => break,
                    Err(error) => {
                        assert_eq!(inbound.next_frame().err(), Some(error));
                        return;
                    }
                }
            }
        }
    }
}
