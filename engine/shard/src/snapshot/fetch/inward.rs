//! A file that is being received from a peer, piece by piece.

use crate::group::manifest::FileId;
use crate::limits;
use bytes::Bytes;
use machine::ids::Time;
use std::collections::VecDeque;
use wal::archive::{Archive, Name, Place};
use xxhash_rust::xxh3::Xxh3;

/// A piece of a file that was requested from a peer, and its bytes once they have arrived.
#[derive(Debug)]
pub(crate) struct Piece {
    pub(crate) id: u64,
    pub(crate) bytes: usize,
    pub(crate) got: Option<Bytes>,
}

/// A file that is being received. Its pieces are requested in order, and are passed in order to the
/// archive (the core's local file store).
pub(crate) struct IncomingFile {
    pub(crate) name: Name,
    pub(crate) file: FileId,
    pub(crate) requested: VecDeque<Piece>,
    /// The offset up to which the file has been requested or received.
    pub(crate) requested_upto: u64,
    /// The number of bytes that have been received in order.
    pub(super) here: u64,
    hasher: Xxh3,
    /// The received pieces that the archive has not accepted yet.
    pub(super) held: VecDeque<Vec<u8>>,
    has_begun: bool,
    /// True once the archive has accepted all pieces.
    pub(crate) is_whole: bool,
}

impl IncomingFile {
    pub(crate) fn new(name: Name, file: FileId) -> Self {
        Self {
            name,
            file,
            requested: VecDeque::new(),
            requested_upto: 0,
            here: 0,
            hasher: Xxh3::new(),
            held: VecDeque::new(),
            has_begun: false,
            is_whole: false,
        }
    }

    /// Returns whether the window has room for another request and the archive is keeping up with the received pieces.
    pub(crate) fn wants_pieces(&self) -> bool {
        self.requested.len() + self.held.len() < limits::FETCH_WINDOW
            && self.requested_upto < self.file.length
    }

    /// Hashes and queues the pieces that have arrived in order. Returns false if the file is
    /// complete and its hash is wrong.
    pub(crate) fn take(&mut self) -> bool {
        while let Some(piece) = self.requested.pop_front_if(|piece| piece.got.is_some()) {
            let got = piece.got.expect("just seen");
            self.here += got.len() as u64;
            self.hasher.update(&got);
            self.held.push_back(got.to_vec());
        }
        self.here < self.file.length || self.hasher.digest128() == self.file.hash
    }

    /// Passes the queued pieces to the archive until the archive is busy. Call it only after `take` has returned true,
    /// so that a file with a wrong hash is never completed.
    pub(crate) fn write(&mut self, archive: &mut dyn Archive, now: Time) {
        if self.file.length == 0 && !self.has_begun {
            self.held.push_back(Vec::new());
        }
        while let Some(piece) = self.held.pop_front() {
            let is_last = self.held.is_empty() && self.here == self.file.length;
            let position = Place {
                is_first: !self.has_begun,
                is_last,
            };
            if let Err(piece) = archive.write(now.0, self.name, piece, position) {
                self.held.push_front(piece);
                return;
            }
            (self.has_begun, self.is_whole) = (true, is_last);
        }
    }
}
