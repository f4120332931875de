//! The text of a file, which is decoded piece by piece so that the file need not fit into memory.

use std::io::{self, Read};

use foundation::text::{Decoder, UTF_8};

use crate::events::Options;
use crate::fault::Fault;

/// The bytes that are decoded at once.
pub(crate) const PIECE_BYTES: usize = 1 << 20;
/// The most text that is kept for one row.
const ROW_BYTES_MAX: usize = 64 << 20;

const ENCODING_FIX: &str = "save it as CSV UTF-8, or name its encoding, as in  --encoding windows-1252  or  --encoding utf-16le";

/// A window that slides over the text.
pub(crate) struct Text<'a> {
    input: &'a mut dyn Read,
    piece_bytes: usize,
    /// The decoder, until the input has ended.
    decoder: Option<Decoder>,
    window: String,
    /// The offset in the window at which the unconsumed text begins.
    start: usize,
    /// The number of bytes after `start` that [`Read::read`] has already returned.
    handed: usize,
    /// The fault that made `Read::read` fail.
    pub(crate) fault: Option<Fault>,
}

impl<'a> Text<'a> {
    /// Decodes the first piece, and refuses a file that is not text.
    pub(crate) fn open(
        input: &'a mut dyn Read,
        options: &Options,
        piece_bytes: usize,
    ) -> Result<Self, Fault> {
        let mut text = Self {
            input,
            piece_bytes,
            decoder: Some(Decoder::new(options.encoding.unwrap_or(UTF_8))),
            window: String::new(),
            start: 0,
            handed: 0,
            fault: None,
        };
        let first = text.next_piece(piece_bytes)?;
        match first[..] {
            [b'P', b'K', 3, 4, ..] | [0xd0, 0xcf, 0x11, 0xe0, ..] => {
                let cause = "the file is a workbook or a zip archive";
                Err(Fault::new(cause, "save the sheet as CSV"))
            }
            [0x1f, 0x8b, ..] => Err(Fault::new("the file is compressed", "run gunzip on it")),
            _ => text.decode(&first).map(|()| text),
        }
    }

    /// Returns the text that is decoded and not yet taken.
    pub(crate) fn rest(&self) -> &str {
        &self.window[self.start..]
    }

    /// Returns the first bytes of the unconsumed text, and consumes them.
    pub(crate) fn take_text(&mut self, bytes: usize) -> &str {
        self.start += bytes;
        self.handed = self.handed.saturating_sub(bytes);
        &self.window[self.start - bytes..self.start]
    }

    /// Decodes one more piece and appends it to the unconsumed text. Returns false if the file has ended.
    pub(crate) fn extend(&mut self) -> Result<bool, Fault> {
        if self.decoder.is_none() {
            return Ok(false);
        } else if self.rest().len() > ROW_BYTES_MAX {
            let cause = format!("a row is longer than {} MiB", ROW_BYTES_MAX >> 20);
            return Err(Fault::new(
                cause,
                "close the quote that it opens, or remove it",
            ));
        }
        self.window.drain(..std::mem::take(&mut self.start));
        let piece = self.next_piece(self.piece_bytes)?;
        self.decode(&piece).map(|()| true)
    }

    /// Decodes further pieces until the unconsumed text is long enough, or the file has ended.
    pub(crate) fn extend_until(&mut self, is_enough: impl Fn(&str) -> bool) -> Result<(), Fault> {
        while !is_enough(self.rest()) && self.extend()? {}
        Ok(())
    }

    fn next_piece(&mut self, bytes: usize) -> Result<Vec<u8>, Fault> {
        let mut piece = Vec::new();
        match (&mut self.input).take(bytes as u64).read_to_end(&mut piece) {
            Ok(_) => Ok(piece),
            Err(error) => Err(Fault::new(
                error.to_string(),
                "check the file, and run the command again",
            )),
        }
    }

    /// Appends a piece to the window. A piece that is shorter than usual is the last of the file.
    fn decode(&mut self, piece: &[u8]) -> Result<(), Fault> {
        let (end, is_last) = (self.window.len(), piece.len() < self.piece_bytes);
        let mut decoder = self.decoder.take().expect("the input has not ended");
        decoder
            .push(piece, is_last, &mut self.window)
            .map_err(|error| {
                let cause = format!("the text is not in {}", error.encoding.name());
                Fault::new(cause, ENCODING_FIX).at(error.line)
            })?;
        if self.window[end..].contains('\0') {
            let cause = "the file has zero bytes, so it is not text in this encoding";
            return Err(Fault::new(cause, ENCODING_FIX));
        }
        self.decoder = (!is_last).then_some(decoder);
        Ok(())
    }
}

/// Reads ahead in the unconsumed text without consuming it.
impl Read for Text<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let handed = self.handed;
        if let Err(fault) = self.extend_until(|rest| rest.len() > handed) {
            self.fault = Some(fault);
            return Err(io::ErrorKind::InvalidData.into());
        }
        let count = (&self.rest().as_bytes()[handed..]).read(out)?;
        self.handed += count;
        Ok(count)
    }
}
