//! Converts folded stacks to the format of pprof, which is a gzipped protocol buffer.
//!
//! The field numbers are those of `profile.proto` in github.com/google/pprof. Each name gets one function
//! and one location, which share an id. The thread is the outermost function of a stack.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;

use super::{SAMPLES_PER_SECOND, stacks};

/// The nanoseconds of processor time that one sample stands for.
const PERIOD_NS: u64 = 1_000_000_000 / SAMPLES_PER_SECOND;
/// The start of the string table. Its first string must be empty, and the value types refer to the others.
const FIRST_STRINGS: [&str; 5] = ["", "samples", "count", "cpu", "nanoseconds"];

/// An encoded message, to which fields are appended.
#[derive(Default)]
struct Message(Vec<u8>);

impl Message {
    fn varint(mut self, mut value: u64) -> Self {
        while value >= 0x80 {
            self.0.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.0.push(value as u8);
        self
    }

    fn number(self, field: u64, value: u64) -> Self {
        self.varint(field << 3).varint(value)
    }

    fn bytes(mut self, field: u64, bytes: &[u8]) -> Self {
        self = self.varint(field << 3 | 2).varint(bytes.len() as u64);
        self.0.extend_from_slice(bytes);
        self
    }

    fn message(self, field: u64, inner: Self) -> Self {
        self.bytes(field, &inner.0)
    }
}

/// Converts folded stacks to a pprof profile. `time` is how long they were sampled. Returns `None` if the text is not
/// in the folded format.
#[must_use]
pub fn pprof(folded: &str, time: Duration) -> Option<Vec<u8>> {
    let new = Message::default;
    let value_type = |name, unit| new().number(1, name).number(2, unit);
    let mut profile = new()
        .message(1, value_type(1, 2))
        .message(1, value_type(3, 4))
        .number(10, time.as_nanos().try_into().ok()?)
        .message(11, value_type(3, 4))
        .number(12, PERIOD_NS);
    for text in FIRST_STRINGS {
        profile = profile.bytes(6, text.as_bytes());
    }
    // A name's id is also its index in the string table.
    let mut ids = BTreeMap::new();
    for (stack, samples) in stacks(folded)? {
        let mut sample = new();
        for name in stack.rsplit(';') {
            let next = (FIRST_STRINGS.len() + ids.len()) as u64;
            let id = *ids.entry(name).or_insert(next);
            if id == next {
                profile = profile
                    .bytes(6, name.as_bytes())
                    .message(5, new().number(1, id).number(2, id))
                    .message(4, new().number(1, id).message(4, new().number(1, id)));
            }
            sample = sample.number(1, id);
        }
        let nanoseconds = samples.checked_mul(PERIOD_NS)?;
        profile = profile.message(2, sample.number(2, samples).number(2, nanoseconds));
    }
    let mut file = GzEncoder::new(Vec::new(), Compression::default());
    file.write_all(&profile.0).ok()?;
    file.finish().ok()
}

#[test]
fn a_stack_begins_with_its_innermost_function_and_names_are_stored_once() {
    use std::io::Read;

    let file = pprof("t;f 300\nt 1\n", Duration::from_secs(1)).unwrap();
    let mut bytes = Vec::new();
    let mut reader = flate2::read::GzDecoder::new(&file[..]);
    reader.read_to_end(&mut bytes).unwrap();
    let count = |part: &[u8]| bytes.windows(part.len()).filter(|it| *it == part).count();
    assert_eq!([count(b"\x32\x01f"), count(b"\x32\x01t")], [1, 1]);
    // The locations 5 and 6, and then the value 300.
    assert_eq!(count(b"\x08\x05\x08\x06\x10\xac\x02"), 1);
    assert_eq!(pprof("no number", Duration::ZERO), None);
}
