//! Turns the bytes of a user's file into text.
//!
//! Nothing is guessed. A file is UTF-8 unless its byte order mark or the caller names another encoding.

use std::borrow::Cow;

pub use encoding_rs::{Encoding, UTF_8};

/// A file has bytes that mean nothing in its encoding.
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

/// Decodes a file, in the encoding of its byte order mark if it has one. Every line end becomes `\n`,
/// so that the signature of a file of rules holds however an editor has saved it.
///
/// # Errors
/// Fails if the bytes are not valid in that encoding.
pub fn decode_as<'a>(
    bytes: &'a [u8],
    encoding: &'static Encoding,
) -> Result<Cow<'a, str>, NotText> {
    let (mut text, encoding, is_malformed) = encoding.decode(bytes);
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

#[cfg(test)]
mod tests {
    use super::{Encoding, decode, decode_as};

    #[test]
    fn byte_order_marks_and_line_ends_leave_the_same_text() {
        let saved = "\u{feff}é\r\n€\r𝄞\n";
        let little = Vec::from_iter(saved.encode_utf16().flat_map(u16::to_le_bytes));
        let big = Vec::from_iter(saved.encode_utf16().flat_map(u16::to_be_bytes));
        for bytes in [saved.as_bytes(), &saved.as_bytes()[3..], &little, &big] {
            assert_eq!(decode(bytes).as_deref(), Ok("é\n€\n𝄞\n"));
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
