//! Reads the directory, which says which group has each ledger. It changes when a group is split or a
//! ledger is assigned to a group.

use std::time::Duration;

use ledger::directory::{Directory, Listing};
use ledger::instruction::operation::GET_DIRECTORY;
use ledger::operations::Operation;
use machine::ids::GroupId;
use machine::ownership;
use net::request::Status;

use node::client::directory::GroupDirectory;
use node::config::clock::SystemClock;

use crate::service::client::{Client, ClientError};

/// The pause between two reads of a directory that is about to change.
const PAUSE: Duration = Duration::from_millis(10);

/// The directory on which a client's reads rely.
#[derive(Debug)]
struct Followed(Directory);

impl GroupDirectory for Followed {
    fn group_count(&self) -> u64 {
        self.0.groups()
    }

    fn read_number(&self, group: GroupId, operation: u8) -> Option<u64> {
        let is_read = operation != GET_DIRECTORY && !Operation::find(operation)?.writes;
        is_read.then(|| ownership::read_number(self.0.version_of(group.0)))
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
        let followed = self.followed_directory::<Followed>().map(|it| &it.0);
        let (known, began) = (followed.map(Directory::version), SystemClock.now());
        if let Some(directory) = followed.filter(|_| !self.has_outdated_directory()) {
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
            if Duration::from_nanos(SystemClock.now().since(began)) >= self.patience() {
                return Err(ClientError::Unavailable(Status::Unavailable));
            }
            std::thread::park_timeout(PAUSE);
        }
    }

    /// Runs `work`, and runs it again whenever a group refuses one of its requests because the directory has changed.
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

    /// Acts as [`Self::directory`], but always queries group 0, and also returns the version of the
    /// directory that is proposed but not yet published.
    ///
    /// # Errors
    /// Fails if group 0 does not answer.
    pub fn listing(&mut self) -> Result<Listing, ClientError> {
        let first = Listing {
            published: Directory::new(self.layout().groups),
            proposed: None,
        };
        let listing = match self.request(GroupId(0), GET_DIRECTORY, Vec::new()) {
            // Only the built-in ledger has a directory.
            Err(error) if error.is_unknown_operation() => first,
            reply => Listing::decode(&reply?).ok_or(ClientError::Refused(Status::Malformed))?,
        };
        self.follow_directory(Followed(listing.published.clone()));
        Ok(listing)
    }
}
