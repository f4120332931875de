//! Compares written bytes with the hex dump of a worked example. The tests of the log and of sealed segments share this
//! helper.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;

/// Formats a hex dump with sixteen bytes per line in groups of four, and omits lines of zeros.
fn dump(bytes: &[u8]) -> String {
    let mut text = String::new();
    for (nth, line) in bytes.chunks(16).enumerate() {
        if line.iter().any(|&byte| byte != 0) {
            write!(text, "{:05}", nth * 16).expect("a string takes all");
            for (at, byte) in line.iter().enumerate() {
                let space = if at % 4 == 0 { " " } else { "" };
                write!(text, "{space}{byte:02x}").expect("a string takes all");
            }
            text.push('\n');
        }
    }
    text
}

/// Parses the hex dump between an example's two markers in the document into bytes by offset.
fn documented(text: &str, example: &str) -> BTreeMap<usize, u8> {
    let marker = |end: &str| format!("<!-- {example}, worked example: {end} -->");
    let begin = text
        .find(&marker("begin"))
        .expect("the document marks the example");
    let end = text
        .find(&marker("end"))
        .expect("the document marks the example");
    let mut bytes = BTreeMap::new();
    for line in text[begin..end].lines() {
        let hex = line.split("  ").next().unwrap_or_default();
        let mut words = hex.split(' ');
        let offset = words.next().filter(|word| word.len() == 5);
        if let Some(offset) = offset.and_then(|word| word.parse::<usize>().ok()) {
            let digits: String = words.collect();
            let pairs = (0..digits.len()).step_by(2).map(|at| &digits[at..at + 2]);
            let line = pairs.map(|pair| u8::from_str_radix(pair, 16).expect("two digits"));
            bytes.extend(line.enumerate().map(|(nth, byte)| (offset + nth, byte)));
        }
    }
    bytes
}

/// Checks that the example in the crate's `tests/vectors.txt` has exactly these bytes.
pub(crate) fn check(example: &str, bytes: &[u8]) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/vectors.txt");
    let text = std::fs::read_to_string(path).expect("the document is there");
    let documented = documented(&text, example);
    let mut expected = vec![0; bytes.len()];
    for (offset, byte) in documented {
        assert!(
            offset < expected.len(),
            "{example}: {offset} is behind the end"
        );
        expected[offset] = byte;
    }
    assert!(
        expected == bytes,
        "{example}: the document differs from these {} bytes:\n{}",
        bytes.len(),
        dump(bytes)
    );
}
