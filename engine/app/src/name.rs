//! A string that needs no allocation if it is short, for the keys of a [`Map`](crate::Map).

use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;

use indexmap::Equivalent;
use rkyv::rancor::{Fallible, Source};
use rkyv::string::{ArchivedString, StringResolver};
use rkyv::{Archive, Deserialize, Place, Serialize, SerializeUnsized};

/// The longest text that fits into the size of a `String`, beside its length and the tag of [`Text`].
const SHORT_BYTES_MAX: usize = 22;

/// An immutable string of any length, made with `into()` from a `&str`. It has the same archive as a `String`.
///
/// A name of up to 22 bytes lies in the map's own entry, so a lookup saves the cache miss that a `String` would cost.
/// Look it up with a `&str`.
#[derive(Clone, PartialEq, Eq)]
pub struct Name(Text);

/// Each text has only one form, in which unused bytes are zero, so equal names have equal fields.
#[derive(Clone, PartialEq, Eq)]
enum Text {
    Short(u8, [u8; SHORT_BYTES_MAX]),
    Long(Box<str>),
}

impl Name {
    /// Returns the text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        str::from_utf8(self.bytes()).expect("the bytes were copied from a `str`")
    }

    #[inline]
    fn bytes(&self) -> &[u8] {
        match &self.0 {
            Text::Short(length, bytes) => &bytes[..usize::from(*length)],
            Text::Long(text) => text.as_bytes(),
        }
    }
}

impl From<&str> for Name {
    fn from(text: &str) -> Self {
        if text.len() > SHORT_BYTES_MAX {
            return Self(Text::Long(text.into()));
        }
        let mut bytes = [0; SHORT_BYTES_MAX];
        bytes[..text.len()].copy_from_slice(text.as_bytes());
        Self(Text::Short(text.len() as u8, bytes))
    }
}

impl Deref for Name {
    type Target = str;

    fn deref(&self) -> &str {
        self.as_str()
    }
}

/// `Borrow<str>` would serve too, but every lookup would then validate the stored name's UTF-8.
impl Equivalent<Name> for str {
    #[inline]
    fn equivalent(&self, name: &Name) -> bool {
        self.as_bytes() == name.bytes()
    }
}

impl Hash for Name {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.as_str().hash(hasher);
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self.as_str(), f)
    }
}

impl Archive for Name {
    type Archived = ArchivedString;
    type Resolver = StringResolver;

    fn resolve(&self, resolver: StringResolver, out: Place<ArchivedString>) {
        ArchivedString::resolve_from_str(self.as_str(), resolver, out);
    }
}

impl<S: Fallible + ?Sized> Serialize<S> for Name
where
    S::Error: Source,
    str: SerializeUnsized<S>,
{
    fn serialize(&self, serializer: &mut S) -> Result<StringResolver, S::Error> {
        ArchivedString::serialize_from_str(self.as_str(), serializer)
    }
}

impl<D: Fallible + ?Sized> Deserialize<Name, D> for ArchivedString {
    fn deserialize(&self, _: &mut D) -> Result<Name, D::Error> {
        Ok(Name::from(self.as_str()))
    }
}

#[test]
fn names_of_every_length_are_found_by_their_text_and_archived_like_strings() {
    use crate::codec::{decode, encode};
    use crate::map::Map;

    let texts = (0..30).flat_map(|count| ["\0".repeat(count), "é".repeat(count + 1)]);
    let strings = Map::<String, u32>::from_iter(texts.zip(0..));
    let names = decode::<Map<Name, u32>>(&encode(&strings)).expect("the archives are alike");
    for (text, number) in strings.iter() {
        assert_eq!(names.get(text.as_str()), Some(number));
    }
    assert_eq!(names.get("e"), None);
    assert_eq!(encode(&names), encode(&strings));
    assert_eq!(size_of::<Name>(), size_of::<String>());
}
