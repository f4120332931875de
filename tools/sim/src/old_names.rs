//! Keeps the names of the first release working: flags accept them, JSON reports repeat fields
//! under them, and trace hashes use them.

use serde_json::Value;

use crate::coverage::Point;
use crate::faults::Kind;

/// Pairs of a current name and its former name.
const RENAMED: [(&str, &str); 7] = [
    ("corruption", "rot"),
    ("quiet-corruption", "quiet-rot"),
    ("corruption-repaired", "rot-repaired"),
    ("corruption-covered", "rot-covered"),
    ("older-snapshot-read", "older-image-read"),
    ("newer-snapshot-refused", "newer-image-refused"),
    (
        "books-forget-ids-with-a-snapshot",
        "books-forget-ids-with-an-image",
    ),
];

/// Returns the former name, or `name` itself if it was never renamed.
#[must_use]
pub fn former(name: &str) -> &str {
    let renamed = RENAMED.iter().find(|(present, _)| *present == name);
    renamed.map_or(name, |(_, former)| former)
}

/// Repeats each renamed field of a document under its former name.
pub(crate) fn repeat_fields(value: &mut Value) {
    value
        .as_array_mut()
        .into_iter()
        .flatten()
        .for_each(repeat_fields);
    let Value::Object(fields) = value else {
        return;
    };
    fields.values_mut().for_each(repeat_fields);
    for (present, former) in RENAMED {
        if let Some(field) = fields.get(present).cloned() {
            fields.insert(former.to_owned(), field);
        }
    }
}

macro_rules! former_variants {
    ($type:ty: $($former:ident $present:ident),*) => {
        #[expect(non_upper_case_globals, reason = "they were variants")]
        impl $type {
            $(
                #[doc(hidden)]
                #[deprecated(since = "0.1.0", note = "renamed")]
                pub const $former: Self = Self::$present;
            )*
        }
    };
}

former_variants!(Kind: Rot Corruption, QuietRot QuietCorruption);
former_variants!(Point: RotRepaired CorruptionRepaired, RotCovered CorruptionCovered, OlderImage OlderSnapshot, NewerImage NewerSnapshot);

#[test]
fn former_names_are_read_and_written() {
    let kinds = crate::faults::parse("rot,quiet-corruption");
    assert_eq!(kinds, Ok(vec![Kind::Corruption, Kind::QuietCorruption]));
    let mut report = serde_json::json!({ "sums": { "faults": { "corruption": 2 } } });
    repeat_fields(&mut report);
    assert_eq!(report["sums"]["faults"]["rot"], 2);
}
