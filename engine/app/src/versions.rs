//! The versions of an application that a program has, and the conversions between them.
//!
//! A log entry is always applied by the version that it was written for, so a program contains the rules of every
//! version that its logs and journals still have. An entry moves a group to a newer version, and converts its state
//! and its timers. Records stay as they are, and are converted whenever they are read.

use std::any::Any;
use std::borrow::Cow;
use std::fmt;
use std::io::{self, Read};
use std::marker::PhantomData;

use rkyv::Archived;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::app::App;
use crate::codec::{Archivable, decode, encode};
use crate::context::Place;
use crate::rules::{Rules, Typed, admits};
use crate::state::State;
use crate::wire::Tag;

/// The version that the application `A` replaces; see [`App::previous`].
pub struct Previous<A> {
    /// Lists the older versions, from the oldest on.
    older: fn() -> Vec<Version>,
    conversion: Conversion,
    app: PhantomData<fn() -> A>,
}

impl<A: App> Previous<A> {
    /// Names the old rules. `From` converts the state, the commands of timers, and the records. A type that has not
    /// changed needs no code.
    #[must_use]
    pub fn of<Old: App>() -> Self
    where
        A: From<Old>,
        A::Command: From<Old::Command>,
        A::Record: From<Old::Record>,
    {
        const {
            assert!(
                Old::VERSION < A::VERSION,
                "the previous VERSION must be lower"
            );
        }
        Self {
            older: lineage::<Old>,
            conversion: Conversion {
                state: convert_state::<Old, A>,
                command: convert::<Old::Command, A::Command>,
                record: convert::<Old::Record, A::Record>,
            },
            app: PhantomData,
        }
    }
}

impl<A> fmt::Debug for Previous<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Previous").finish_non_exhaustive()
    }
}

/// The functions that turn one version's values into those of the next.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Conversion {
    pub(crate) state: fn(Box<dyn Rules>) -> Box<dyn Rules>,
    pub(crate) command: fn(&[u8]) -> Option<Vec<u8>>,
    record: fn(&[u8]) -> Option<Vec<u8>>,
}

fn convert_state<Old: App, New: App + From<Old>>(old: Box<dyn Rules>) -> Box<dyn Rules> {
    let old: Box<dyn Any> = old;
    let old = old.downcast::<Typed<Old>>();
    let Typed(old) = *old.expect("a group passes through the versions in their order");
    Box::new(Typed(New::from(old)))
}

fn convert<Old: Archivable, New: Archivable + From<Old>>(archive: &[u8]) -> Option<Vec<u8>> {
    decode::<Old>(archive).map(|old| encode(&New::from(old)))
}

type Restore = fn(&mut dyn Read) -> io::Result<Box<dyn Rules>>;

/// One version of the application.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Version {
    pub(crate) tag: Tag,
    pub(crate) empty: fn() -> Box<dyn Rules>,
    pub(crate) restore: Restore,
    pub(crate) admits: fn(Place, &[u8]) -> bool,
    /// The conversion from the previous version, or `None` for the oldest version.
    pub(crate) conversion: Option<Conversion>,
}

/// Returns the tag of an application. The tag covers the sizes of the stored types, which catches most type changes
/// that were made without raising the version.
pub(crate) fn tag_of<A: App>() -> Tag {
    let sizes = [
        size_of::<Archived<A::Command>>(),
        size_of::<Archived<A::Record>>(),
        <A as State>::SHAPE,
    ];
    let add = |hash, size: &usize| xxh3_64_with_seed(&(*size as u64).to_le_bytes(), hash);
    Tag {
        version: A::VERSION,
        shape: sizes.iter().fold(xxh3_64(A::NAME.as_bytes()), add) as u32,
    }
}

fn lineage<A: App>() -> Vec<Version> {
    const {
        assert!(
            is_name(A::NAME),
            "NAME must have 1 to 64 visible ASCII characters"
        );
    }
    let previous = A::previous();
    let mut versions = (previous.as_ref()).map_or_else(Vec::new, |previous| (previous.older)());
    versions.push(Version {
        tag: tag_of::<A>(),
        empty: || Box::new(Typed(A::default())),
        restore: |snapshot| Ok(Box::new(Typed(<A as State>::restore(snapshot)?))),
        admits: admits::<A>,
        conversion: previous.map(|previous| previous.conversion),
    });
    versions
}

const fn is_name(name: &str) -> bool {
    let (name, mut at) = (name.as_bytes(), 0);
    while at < name.len() && name[at].is_ascii_graphic() {
        at += 1;
    }
    at == name.len() && matches!(at, 1..=64)
}

/// All versions that a program has, from the oldest on.
#[derive(Debug)]
pub(crate) struct Versions {
    name: &'static str,
    all: Vec<Version>,
}

impl Versions {
    pub(crate) fn of<A: App>() -> Self {
        Self {
            name: A::NAME,
            all: lineage::<A>(),
        }
    }

    pub(crate) fn name(&self) -> &'static str {
        self.name
    }

    pub(crate) fn are_several(&self) -> bool {
        self.all.len() > 1
    }

    pub(crate) fn newest(&self) -> Version {
        *self.all.last().expect("an application is its own version")
    }

    pub(crate) fn get(&self, tag: Tag) -> Option<&Version> {
        self.all.iter().find(|known| known.tag == tag)
    }

    /// Acts as [`Self::get`], but its error says why the program cannot run the version, and what to do.
    pub(crate) fn find(&self, tag: Tag) -> Result<Version, String> {
        let (name, found, own) = (self.name, tag.version, self.newest().tag.version);
        match self.all.iter().find(|known| known.tag.version == found) {
            Some(known) if known.tag == tag => Ok(*known),
            Some(_) => Err(format!(
                "the data have another NAME, or other types, than version {found} of `{name}` \
                 has in this program; restore those types, and make the change in a new VERSION"
            )),
            None if found > own => Err(format!(
                "the data are of version {found}, and this program has only version {own} of `{name}`; \
                 start a program that has version {found}"
            )),
            None => Err(format!(
                "the data are of version {found}, whose rules version {own} of `{name}` lacks; \
                 keep them in the program, and name them in `App::previous`"
            )),
        }
    }

    /// Returns the versions after `from`, up to and including `to`.
    pub(crate) fn between(&self, from: u32, to: u32) -> impl Iterator<Item = &Version> {
        let is_between =
            move |known: &&Version| from < known.tag.version && known.tag.version <= to;
        self.all.iter().filter(is_between)
    }

    /// Converts a record's archive from version `from` to version `to`. Returns `None` if the program lacks `from`.
    pub(crate) fn convert_record<'r>(
        &self,
        archive: &'r [u8],
        from: u32,
        to: u32,
    ) -> Option<Cow<'r, [u8]>> {
        self.all.iter().find(|known| known.tag.version == from)?;
        (self.between(from, to)).try_fold(Cow::Borrowed(archive), |archive, next| {
            (next.conversion?.record)(&archive).map(Cow::Owned)
        })
    }
}
