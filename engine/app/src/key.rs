//! The keys by which an application chooses groups, finds records and names timers.

use rkyv::string::ArchivedString;
use xxhash_rust::xxh3::xxh3_64;

/// A key, made with `into()` from text, bytes or an unsigned number. Equal numbers of different types are the same key.
#[derive(Clone, Copy, Debug)]
pub struct Key<'a>(Form<'a>);

#[derive(Clone, Copy, Debug)]
enum Form<'a> {
    Bytes(&'a [u8]),
    Number([u8; 16]),
}

impl Key<'_> {
    /// Returns the number of the group to which this key belongs, in a cluster of `groups` groups. Stored data depend
    /// on this mapping.
    #[must_use]
    pub fn group_among(&self, groups: u64) -> u64 {
        match groups {
            0 | 1 => 0,
            _ => xxh3_64(self.as_ref()) % groups,
        }
    }
}

impl AsRef<[u8]> for Key<'_> {
    #[inline]
    fn as_ref(&self) -> &[u8] {
        match &self.0 {
            Form::Bytes(bytes) => bytes,
            Form::Number(bytes) => bytes,
        }
    }
}

impl<'a> From<&'a [u8]> for Key<'a> {
    #[inline]
    fn from(bytes: &'a [u8]) -> Self {
        Self(Form::Bytes(bytes))
    }
}

impl<'a> From<&'a str> for Key<'a> {
    #[inline]
    fn from(text: &'a str) -> Self {
        text.as_bytes().into()
    }
}

impl<'a> From<&'a String> for Key<'a> {
    #[inline]
    fn from(text: &'a String) -> Self {
        text.as_str().into()
    }
}

impl<'a> From<&'a ArchivedString> for Key<'a> {
    #[inline]
    fn from(text: &'a ArchivedString) -> Self {
        text.as_str().into()
    }
}

impl From<u128> for Key<'_> {
    #[inline]
    fn from(number: u128) -> Self {
        Self(Form::Number(number.to_be_bytes()))
    }
}

impl From<u64> for Key<'_> {
    #[inline]
    fn from(number: u64) -> Self {
        u128::from(number).into()
    }
}

impl From<u32> for Key<'_> {
    #[inline]
    fn from(number: u32) -> Self {
        u128::from(number).into()
    }
}
