//! Reads the directory, which says which group has each ledger. It changes when a group is split or a
//! ledger is assigned to a group.

use std::time::Duration;

use ledger::directory::{Directory, Listing};
use ledger::instruction::operation::GET_DIRECTORY;
use ledger::operations::Operation;
use machine::ids::GroupId;
use machine::ownership;
use net::refusal::Refusal;
use net::request::Status;

use crate::client::{Client, ClientError, ConnectionError, SessionError};
use crate::config::clock::SystemClock;

/// The pause between two reads of a directory that is about to change.
const PAUSE: Duration = Duration::from_millis(10);

impl ClientError {
    /// Returns whether this error means that the node does not know the operation. A node with TLS
    /// refuses an unknown operation as not allowed.
    #[must_use]
    pub const fn is_unknown_operation(&self) -> bool {
        use ConnectionError::Session;
        matches!(
            self,
            Self::Refused(Status::UnknownOperation)
                | Self::TimedOut(Some(Session(SessionError::ToldOff(Refusal::NotAllowed(
                    1..
                )))))
        )
    }
}

impl Client {
    /// Returns the directory, which says which group has each ledger. If a group's ledgers change
    /// afterwards, the group refuses this client's reads with `UnknownGroup`, so that a read of all
    /// groups misses nothing. The next call then waits for the new directory.
    ///
    /// # Errors
    /// Fails if group 0 does not answer.
    pub fn directory(&mut self) -> Result<Directory, ClientError> {
        let (known, began) = (
            self.directory.as_ref().map(Directory::version),
            SystemClock.now(),
        );
        if let Some(directory) = self.directory.as_ref().filter(|_| !self.is_outdated) {
            return Ok(directory.clone());
        }
        loop {
            let Listing {
                published,
                proposed,
            } = self.listing()?;
            if proposed.is_none() || known != Some(published.version()) {
                return Ok(published);
            }
            if Duration::from_nanos(SystemClock.now().since(began)) >= self.timeout {
                return Err(ClientError::Unavailable(Status::Unavailable));
            }
            std::thread::park_timeout(PAUSE);
        }
    }

    /// Runs `work`, and again whenever a group has refused one of its requests because the directory had changed.
    ///
    /// # Errors
    /// Fails if group 0 does not answer.
    pub fn with_directory<T>(
        &mut self,
        mut work: impl FnMut(&mut Self, &Directory) -> T,
    ) -> Result<T, ClientError> {
        let mut directory = self.directory()?;
        loop {
            let (outcome, version) = (work(self, &directory), directory.version());
            directory = self.directory()?;
            if directory.version() == version {
                self.forget_directory();
                return Ok(outcome);
            }
        }
    }

    /// Forgets the directory, so that groups answer this client's reads even if their ledgers have
    /// changed.
    pub fn forget_directory(&mut self) {
        (self.directory, self.is_outdated) = (None, false);
    }

    /// Acts as [`Self::directory`], but always queries group 0, and also returns the version of the
    /// directory that is proposed but not yet published.
    ///
    /// # Errors
    /// Fails if group 0 does not answer.
    pub fn listing(&mut self) -> Result<Listing, ClientError> {
        let first = Listing {
            published: Directory::new(self.layout.groups),
            proposed: None,
        };
        let listing = match self.request(GroupId(0), GET_DIRECTORY, Vec::new()) {
            // Only the built-in ledger has a directory.
            Err(error) if error.is_unknown_operation() => first,
            reply => Listing::decode(&reply?).ok_or(ClientError::Refused(Status::Malformed))?,
        };
        (self.directory, self.is_outdated) = (Some(listing.published.clone()), false);
        self.known_groups = listing.published.groups();
        Ok(listing)
    }

    /// Returns the request number for a read. The number tells the group which version of the directory
    /// the client has.
    pub(super) fn read_number(&self, group: GroupId, operation: u8) -> Option<u64> {
        let version = self.directory.as_ref()?.version_of(group.0);
        let is_read = operation != GET_DIRECTORY && !Operation::find(operation)?.writes;
        is_read.then(|| ownership::read_number(version))
    }

    /// Returns whether a group was split off another, so that some nodes may not know it yet.
    pub(super) fn is_later_group(&self, group: u64) -> bool {
        (self.layout.groups..self.known_groups).contains(&group)
    }
}
