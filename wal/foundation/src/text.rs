//! Decodes the bytes of a user's file into text.
//!
//! Nothing is guessed. A file is UTF-8 unless its byte order mark or the caller names another encoding.

use std::borrow::Cow;

pub use encoding_rs::{Encoding, UTF_8};

/// The error for a file that has bytes which are invalid in its encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not text in {}", encoding.name())]
pub struct NotText {
    /// The first line with such bytes, counted from 1.
    pub line: usize,
    /// The encoding in which the file was read.
    pub encoding: &'static Encoding,
}

/// Decodes UTF-8, or UTF-16 with a byte order mark. See [`decode_as`].
///
/// # Errors
/// Fails if the bytes are not valid in that encoding.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    decode_as(bytes, UTF_8)
}

/// Decodes a file, in the encoding of its byte order mark if it has one. Line endings are normalised to `\n`, so that a
/// signed rules file stays valid whichever line endings an editor has used.
///
/// # Errors
/// Fails if the bytes are not valid in that encoding.
pub fn decode_as<'a>(
    bytes: &'a [u8],
    encoding: &'static Encoding,
) -> Result<Cow<'a, str>, NotText> {
    let (text, encoding, is_malformed) = encoding.decode(bytes);
    checked(text, encoding, is_malformed)
}

/// Acts as [`decode_as`] for a file that arrives in pieces.
pub struct Decoder {
    inner: encoding_rs::Decoder,
    /// The number of line ends so far, and whether the text so far ends with a carriage return.
    line_ends: usize,
    ends_with_return: bool,
}

impl Decoder {
    /// Begins a file that is in this encoding, unless it has a byte order mark.
    #[must_use]
    pub fn new(encoding: &'static Encoding) -> Self {
        Self {
            inner: encoding.new_decoder(),
            line_ends: 0,
            ends_with_return: false,
        }
    }

    /// Appends the text of the next piece to `out`. No piece may follow the last one.
    ///
    /// # Errors
    /// Fails if the bytes are not valid in the file's encoding.
    pub fn push(&mut self, piece: &[u8], is_last: bool, out: &mut String) -> Result<(), NotText> {
        let most = self.inner.max_utf8_buffer_length(piece.len());
        let mut text = String::with_capacity(most.expect("a piece is far smaller than the memory"));
        let (_, _, is_malformed) = self.inner.decode_to_string(piece, &mut text, is_last);
        let is_counted = self.ends_with_return && text.starts_with('\n');
        if !text.is_empty() {
            self.ends_with_return = text.ends_with('\r');
        }
        let text = Cow::from(&text[usize::from(is_counted)..]);
        let text = checked(text, self.inner.encoding(), is_malformed).map_err(|error| NotText {
            line: self.line_ends + error.line,
            ..error
        })?;
        self.line_ends += text.bytes().filter(|byte| *byte == b'\n').count();
        out.push_str(&text);
        Ok(())
    }
}

impl std::fmt::Debug for Decoder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.inner.encoding().name())
    }
}

/// Normalises the line endings of a decoded text. If the decoder has replaced invalid bytes, returns the line of the
/// first ones as an error.
fn checked<'a>(
    mut text: Cow<'a, str>,
    encoding: &'static Encoding,
    is_malformed: bool,
) -> Result<Cow<'a, str>, NotText> {
    if text.contains('\r') {
        text = text.replace("\r\n", "\n").replace('\r', "\n").into();
    }
    if is_malformed {
        let before = text.split(char::REPLACEMENT_CHARACTER).next();
        let line = before.unwrap_or_default().split('\n').count();
        return Err(NotText { line, encoding });
    }
    Ok(text)
}

/// Describes the first character in a line that is invisible, or looks like an ordinary space but is not one.
///
/// Comments are skipped. Text that was copied from a web page or a chat often has such a character. Call this for a
/// line of TOML that was refused.
#[must_use]
pub fn invisible_character(line: &str) -> Option<String> {
    let letters = line.chars().take_while(|letter| *letter != '#');
    letters.zip(1..).find_map(|(letter, column): (_, usize)| {
        let (name, fix) = match letter {
            '\u{a0}' | '\u{2007}' | '\u{202f}' => {
                ("a no-break space", "type a plain space instead")
            }
            '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => {
                ("an invisible character", "remove it")
            }
            _ if letter.is_whitespace() && !letter.is_ascii() => {
                ("a typographic space", "type a plain space instead")
            }
            _ => return None,
        };
        let code = u32::from(letter);
        Some(format!("column {column} has {name} (U+{code:04X}); {fix}"))
    })
}

#[cfg(test)]
mod tests {
    use super::{Decoder, Encoding, UTF_8, decode, decode_as};

    #[test]
    fn byte_order_marks_and_line_ends_leave_the_same_text() {
        let saved = "\u{feff}é\r\n€\r𝄞\n";
        let little = Vec::from_iter(saved.encode_utf16().flat_map(u16::to_le_bytes));
        let big = Vec::from_iter(saved.encode_utf16().flat_map(u16::to_be_bytes));
        for bytes in [saved.as_bytes(), &saved.as_bytes()[3..], &little, &big] {
            assert_eq!(decode(bytes).as_deref(), Ok("é\n€\n𝄞\n"));
            let (mut decoder, mut text) = (Decoder::new(UTF_8), String::new());
            for piece in bytes.chunks(1).chain([&[][..]]) {
                assert_eq!(decoder.push(piece, piece.is_empty(), &mut text), Ok(()));
            }
            assert_eq!(text, "é\n€\n𝄞\n");
        }
    }

    #[test]
    fn a_code_page_is_read_only_if_it_is_named() {
        let bytes = b"name\r\n\xc8\xe2\xe0\xed";
        let error = decode(bytes).expect_err("it is not UTF-8");
        assert_eq!(error.to_string(), "line 2 is not text in UTF-8");
        let cyrillic = Encoding::for_label(b"windows-1251").expect("a label");
        assert_eq!(decode_as(bytes, cyrillic).as_deref(), Ok("name\nИван"));
    }
}
