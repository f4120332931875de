//! Passes a task to a folder or a bucket, under a deadline.

use super::bucket::BucketClient;
use super::deadline::{Deadlines, STALL};
use super::folder::Folder;
use super::remote::OpenError;
use super::task_summary::Asked;
use super::{Outcome, StoreError, Task};
use crate::limits::{LIST_MAX, list_max};
use crate::location::Location;

pub(super) struct Backend {
    place: Place,
    deadlines: Deadlines,
}

enum Place {
    Folder(Folder),
    Bucket(Box<BucketClient>),
}

impl Backend {
    pub(super) fn open(
        location: &Location,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, OpenError> {
        let place = match location {
            Location::Folder(path) => Place::Folder(Folder::open(path)?),
            Location::Bucket(bucket) => {
                Place::Bucket(Box::new(BucketClient::open(bucket, variables)?))
            }
        };
        let deadlines = Deadlines::new(STALL);
        Ok(Self { place, deadlines })
    }

    pub(super) fn find_all_hidden(&self) {
        if let Place::Bucket(bucket) = &self.place {
            bucket.find_all_hidden();
        }
    }

    pub(super) async fn perform(&self, task: Task) -> Result<Outcome, StoreError> {
        let asked = &Asked::of(&task).ok_or(StoreError::Unsupported)?;
        let most = match &task {
            Task::List { prefix, after } => list_max(prefix, after),
            _ => LIST_MAX,
        };
        let perform = |deadline| async move {
            match &self.place {
                Place::Folder(folder) => folder.perform(task, asked, deadline).await,
                Place::Bucket(bucket) => bucket.perform(task, asked, deadline).await,
            }
        };
        match self.deadlines.watch(&asked.name, perform).await {
            Ok(Ok(Outcome::Listed(mut found, _))) => {
                // Each backend lists until it has more objects than fit, or none are left.
                let has_more = found.len() > most;
                found.truncate(most);
                Ok(Outcome::Listed(found, has_more))
            }
            Ok(result) => result,
            Err(silence) => Err(asked.no_answer(format!("{asked}: {silence}"))),
        }
    }
}
