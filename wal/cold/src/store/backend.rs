//! Passes a task to a folder or a bucket, under a deadline.

#[cfg(feature = "clouds")]
use super::bucket::BucketClient;
use super::deadline::{Deadlines, STALL};
use super::folder::Folder;
use super::remote::OpenError;
use super::task_summary::TaskSummary;
use super::{Outcome, StoreError, Task};
use crate::limits::{LIST_MAX, list_max};
use crate::location::Location;

pub(super) struct Backend {
    client: BackendClient,
    deadlines: Deadlines,
}

enum BackendClient {
    Folder(Folder),
    #[cfg(feature = "clouds")]
    Bucket(Box<BucketClient>),
}

impl Backend {
    #[cfg_attr(not(feature = "clouds"), expect(unused_variables))]
    pub(super) fn open(
        location: &Location,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, OpenError> {
        let client = match location {
            Location::Folder(path) => BackendClient::Folder(Folder::open(path)?),
            #[cfg(feature = "clouds")]
            Location::Bucket(bucket) => {
                BackendClient::Bucket(Box::new(BucketClient::open(bucket, variables)?))
            }
            #[cfg(not(feature = "clouds"))]
            Location::Bucket(_) => return Err(OpenError::NoClouds),
        };
        let deadlines = Deadlines::new(STALL);
        Ok(Self { client, deadlines })
    }

    pub(super) fn find_all_hidden(&self) {
        #[cfg(feature = "clouds")]
        if let BackendClient::Bucket(bucket) = &self.client {
            bucket.find_all_hidden();
        }
    }

    pub(super) async fn perform(&self, task: Task) -> Result<Outcome, StoreError> {
        let summary = &TaskSummary::of(&task).ok_or(StoreError::Unsupported)?;
        let most = match &task {
            Task::List { prefix, after } => list_max(prefix, after),
            _ => LIST_MAX,
        };
        let perform = |deadline| async move {
            match &self.client {
                BackendClient::Folder(folder) => folder.perform(task, summary, deadline).await,
                #[cfg(feature = "clouds")]
                BackendClient::Bucket(bucket) => bucket.perform(task, summary, deadline).await,
            }
        };
        match self.deadlines.watch(&summary.name, perform).await {
            Ok(Ok(Outcome::Listed(mut found, _))) => {
                // Each backend lists more than `most` objects if that many exist, so a surplus shows
                // that more follow.
                let has_more = found.len() > most;
                found.truncate(most);
                Ok(Outcome::Listed(found, has_more))
            }
            Ok(result) => result,
            Err(silence) => Err(summary.no_answer(format!("{summary}: {silence}"))),
        }
    }
}
