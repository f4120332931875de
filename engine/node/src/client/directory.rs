//! Lets a client use a state machine whose groups can be split. Such a machine has a *directory*, which says which
//! group keeps which data.

use std::any::Any;
use std::fmt::Debug;

use machine::ids::GroupId;

use crate::client::Client;

/// One version of a state machine's directory.
pub trait GroupDirectory: Any + Debug + Send + Sync {
    /// Returns the number of groups, including those that have been split off.
    fn group_count(&self) -> u64;

    /// Returns the request number for a read. The number tells the group which version of the directory the read relies
    /// on. Returns `None` if the operation is not a read that relies on the directory.
    fn read_number(&self, group: GroupId, operation: u8) -> Option<u64>;
}

impl Client {
    /// Makes later reads rely on this directory. A group that has a newer directory refuses them with `UnknownGroup`.
    pub fn follow_directory(&mut self, directory: impl GroupDirectory) {
        self.known_groups = directory.group_count();
        self.directory = Some(Box::new(directory));
        self.is_outdated = false;
    }

    /// Forgets the directory, so that a group answers this client's reads even if the group has a newer directory.
    pub fn forget_directory(&mut self) {
        (self.directory, self.is_outdated) = (None, false);
    }

    /// Returns the directory that the client follows.
    #[must_use]
    pub fn followed_directory<D: GroupDirectory>(&self) -> Option<&D> {
        let directory: &dyn Any = self.directory.as_deref()?;
        directory.downcast_ref()
    }

    /// Returns whether a group has refused a request because it has a newer directory.
    #[must_use]
    pub const fn has_outdated_directory(&self) -> bool {
        self.is_outdated
    }

    pub(super) fn read_number(&self, group: GroupId, operation: u8) -> Option<u64> {
        self.directory.as_ref()?.read_number(group, operation)
    }

    /// Returns whether a group was created by a split. Some nodes may not know such a group yet.
    pub(super) fn is_later_group(&self, group: u64) -> bool {
        (self.layout.groups..self.known_groups).contains(&group)
    }
}
