//! The reasons why a time cannot be restored.

use crate::error::ObjectError;

/// The reason why the backup cannot be restored to a time. Times are in nanoseconds since the Unix
/// epoch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RouteError {
    /// The store has neither restore points nor log entries.
    #[error("the store is empty, or has no restore point yet")]
    Empty,
    /// The store has log entries but no restore point, like every store of a cluster below format
    /// level 5.
    #[error("the store has segments of the log but no restore point, so it is not a backup")]
    NoMoments,
    /// The store has restore points, but none has a base snapshot and an unbroken log for every group.
    #[error("the store lacks the snapshots or the log of all its restore points")]
    Incomplete,
    /// The time is before the oldest one that the backup keeps.
    #[error("{} is not kept; the oldest time that can be restored is {}", utc(*.at), utc(*.nearest))]
    TooEarly {
        /// The requested time.
        at: u64,
        /// The oldest time that can be restored.
        nearest: u64,
    },
    /// The time is after the newest complete restore point.
    #[error("{} is not stored; the newest time that can be restored is {}", utc(*.at), utc(*.nearest))]
    TooLate {
        /// The requested time.
        at: u64,
        /// The newest time that can be restored.
        nearest: u64,
    },
    /// The time is between two periods that are kept.
    #[error(
        "{} is in a gap of the backup; the nearest times that can be restored are {} and {}",
        utc(*.at), utc(*.before), utc(*.after)
    )]
    Gap {
        /// The requested time.
        at: u64,
        /// The last time before the gap.
        before: u64,
        /// The first time after the gap.
        after: u64,
    },
    /// An object that is needed to restore the time is missing or damaged.
    #[error("{cause}; {}", offer(*.nearest))]
    Lost {
        /// The object and its defect.
        cause: ObjectError,
        /// The nearest time that can be restored without the object.
        nearest: Option<u64>,
    },
    /// An object that is needed to restore the time cannot be decrypted.
    #[error("{cause}; with the given keys, {}", offer(*.nearest))]
    Keys {
        /// The object and the error of the key provider.
        cause: ObjectError,
        /// The nearest time that can be restored with the given keys.
        nearest: Option<u64>,
    },
    /// The newest time was requested, and only an earlier one can be restored.
    #[error(
        "the newest restore point, {}, cannot be restored: {}; {}",
        utc(*.newest),
        .cause.as_ref().map_or("the store lacks its states or its log".to_owned(), ObjectError::to_string),
        offer(Some(*.nearest))
    )]
    NewestUnusable {
        /// The time of the newest restore point in the store.
        newest: u64,
        /// The newest time that can be restored.
        nearest: u64,
        /// An object that is missing or damaged, if one is known.
        cause: Option<ObjectError>,
    },
    /// The newest time was requested, and the log goes on long after the newest restore point.
    #[error(
        "the stored log goes on until {}, but its restore points are lost or were never stored; {}",
        utc(*.marked), offer(Some(*.nearest))
    )]
    MomentsMissing {
        /// The time of the last barrier (the entry written for a restore point) in the stored log.
        marked: u64,
        /// The time of the newest restore point.
        nearest: u64,
    },
    /// The store or the key provider failed, so nothing is known about the time.
    #[error(transparent)]
    Store(#[from] ObjectError),
}

impl RouteError {
    /// Returns the error for an object that is lost or cannot be decrypted.
    pub(super) const fn unusable(cause: ObjectError, nearest: Option<u64>) -> Self {
        match cause.is_of_keys() {
            true => Self::Keys { cause, nearest },
            false => Self::Lost { cause, nearest },
        }
    }

    /// Replaces the error's cause by the one among `causes` that concerns the same object. The catalog knows only the
    /// names of the objects that it had to avoid, whereas `causes` also has their defects.
    #[must_use]
    pub fn with_cause_among(self, causes: &[ObjectError]) -> Self {
        let Self::Lost { cause, nearest } = self else {
            return self;
        };
        let known = causes.iter().find(|own| own.object() == cause.object());
        Self::unusable(known.cloned().unwrap_or(cause), nearest)
    }

    /// Returns the nearest time that can be restored, if there is one.
    #[must_use]
    pub const fn nearest(&self) -> Option<u64> {
        match *self {
            Self::TooEarly { nearest, .. }
            | Self::TooLate { nearest, .. }
            | Self::NewestUnusable { nearest, .. }
            | Self::MomentsMissing { nearest, .. } => Some(nearest),
            Self::Gap { at, before, after } if at.abs_diff(before) <= at.abs_diff(after) => {
                Some(before)
            }
            Self::Gap { after, .. } => Some(after),
            Self::Lost { nearest, .. } | Self::Keys { nearest, .. } => nearest,
            Self::Empty | Self::NoMoments | Self::Incomplete | Self::Store(_) => None,
        }
    }
}

fn offer(nearest: Option<u64>) -> String {
    match nearest {
        Some(time) => format!("the nearest time that can be restored is {}", utc(time)),
        None => "no time can be restored".to_owned(),
    }
}

/// Formats nanoseconds since the Unix epoch in RFC 3339, without rounding, so that the text can be
/// given back as a time to restore.
#[must_use]
pub fn utc(time: u64) -> String {
    let stamp = jiff::Timestamp::from_nanosecond(time.into());
    stamp.expect("64 bits end in the year 2554").to_string()
}
