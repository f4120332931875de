//! The client of an S3 bucket, including checksummed and multipart uploads, which are used only with
//! S3.
//!
//! Checksums are sent if the server accepts them. Correctness does not depend on that, because each
//! file is read back and verified.

use std::time::Duration;

use object_store::aws::{AmazonS3, AmazonS3ConfigKey, S3ConditionalPut};
use object_store::client::HttpConnector;
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{Error, ObjectStore, PutMode, PutPayload};

use super::hidden::Hidden;
use super::noted::{self, RecordingConnector};
use super::settings::{self, Settings};
use super::signed::Signed;
use super::{Conclusion, Prefix, answer};
use crate::location::{Bucket, Service};
use crate::store::remote::OpenError;
use crate::store::{Outcome, Task};

/// The timeout for completing a multipart upload. A server can take minutes for that step.
const COMPLETING: Duration = Duration::from_secs(300);

pub(super) struct S3 {
    /// The client that sends checksums. `plain` sends none.
    checked: AmazonS3,
    pub(super) plain: AmazonS3,
    /// The cached conclusion that the server refuses checksums in single puts. `parts_are_plain` is the
    /// same for multipart uploads.
    puts_are_plain: Conclusion,
    parts_are_plain: Conclusion,
    pub(super) signed: Signed,
    pub(super) hidden: Hidden,
}

impl S3 {
    pub(super) fn open(
        bucket: &Bucket,
        prefix: Prefix,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, OpenError> {
        let Settings {
            builder,
            options,
            checksum,
            signs,
        } = Settings::of(bucket, variables)?;
        let noting = RecordingConnector::new(signs.then_some(Service::S3));
        let http = noting.connect(&options)?;
        let builder = builder
            .with_bucket_name(&bucket.name)
            .with_conditional_put(S3ConditionalPut::ETagMatch)
            .with_disable_bulk_delete(true)
            .with_retry(settings::no_retries())
            .with_http_connector(noting)
            .with_client_options(options);
        let checked = builder.clone();
        let checked = checked.with_config(AmazonS3ConfigKey::Checksum, checksum);
        let plain = builder.build()?;
        Ok(Self {
            signed: Signed::new(plain.clone(), http),
            plain,
            checked: checked.build()?,
            puts_are_plain: Conclusion::default(),
            parts_are_plain: Conclusion::default(),
            hidden: Hidden::new(prefix),
        })
    }

    const fn client(&self, is_plain: bool) -> &AmazonS3 {
        if is_plain { &self.plain } else { &self.checked }
    }

    /// Sends a request with or without checksums, whichever worked last, and tries the other way if
    /// it is refused. Some servers refuse checksums, and buckets that lock all objects require
    /// them.
    async fn in_either_form<'a, T, F: Future<Output = Result<T, Error>>>(
        &'a self,
        plain: &Conclusion,
        request: impl Fn(&'a AmazonS3) -> F,
    ) -> Result<T, Error> {
        let (was_plain, is_taken) = (plain.holds(), |answer: &Result<T, Error>| {
            answer.is_ok() || answer::says_it_exists()
        });
        let first = request(self.client(was_plain)).await;
        if !first.as_ref().is_err_and(answer::is_form_refused) {
            if !was_plain && is_taken(&first) {
                plain.set(false);
            }
            return first;
        }
        let second = request(self.client(!was_plain)).await;
        if is_taken(&second) {
            plain.set(!was_plain);
        }
        second
    }

    pub(super) async fn put(
        &self,
        path: &Path,
        payload: PutPayload,
        mode: PutMode,
    ) -> Result<(), Error> {
        let put = self.in_either_form(&self.puts_are_plain, |client| {
            client.put_opts(path, payload.clone(), mode.clone().into())
        });
        put.await.map(drop)
    }

    /// Performs a step of a multipart upload.
    pub(super) async fn in_parts(&self, path: &Path, task: Task) -> Result<Outcome, Error> {
        let plain = &self.parts_are_plain;
        // A multipart upload that began without checksums continues without them, even if the
        // conclusion that the server refuses them has expired.
        let client = self.client(plain.was_drawn());
        match task {
            Task::Begin { .. } => {
                let begun = self.in_either_form(plain, |client| client.create_multipart(path));
                match begun.await {
                    Err(error) if answer::is_form_refused(&error) => Err(Error::NotSupported {
                        source: Box::new(error),
                    }),
                    begun => begun.map(Outcome::Begun),
                }
            }
            Task::Part {
                upload,
                part,
                pieces,
                ..
            } => {
                let put = client.put_part(path, &upload, part, PutPayload::from_iter(pieces));
                Ok(Outcome::Part(put.await?.content_id))
            }
            Task::Complete { upload, parts, .. } => {
                noted::progress(COMPLETING);
                let parts = parts.into_iter().map(|content_id| PartId { content_id });
                let completed = client.complete_multipart(path, &upload, parts.collect());
                completed.await.map(|_| Outcome::Done)
            }
            Task::Abort { upload, .. } => {
                let aborted = client.abort_multipart(path, &upload);
                aborted.await.map(|()| Outcome::Done)
            }
            _ => Err(Error::NotSupported {
                source: "the task is no step of a multipart upload".into(),
            }),
        }
    }
}
