//! The object store of one cluster in a benchmark, and its outages.
//!
//! Each cluster gets a new folder or prefix within the store that the user has named. At the end a
//! folder is removed, but objects in a bucket are not deleted.

use crate::basics::error::BenchError;
use crate::testbed::make_folder;
use crate::testbed::relay::{Relay, State};
use cold::location::{Bucket, Location};
use rustix::fs::{CWD, RenameFlags};
use std::path::Path;
use tempfile::TempDir;
use url::Url;

/// The part of an object store that belongs to one cluster.
#[derive(Debug)]
pub struct Store {
    /// The folder or the prefix.
    pub location: Location,
    /// The folder that contains the store, unless the store is a bucket.
    folder: Option<TempDir>,
    /// The relay through which a bucket is reached, after `allow_outages`.
    relay: Option<Relay>,
}

impl Store {
    /// Chooses a folder or prefix for a cluster within `location`. The default is a folder in
    /// `data_dir`.
    pub fn new(
        location: Option<&Location>,
        data_dir: Option<&Path>,
        cluster: u64,
    ) -> Result<Self, BenchError> {
        let parent = match location {
            None => data_dir,
            Some(Location::Folder(parent)) => Some(parent.as_path()),
            Some(Location::Bucket(bucket)) => {
                let prefix = format!("{}/bench-{cluster}", bucket.prefix);
                let prefix = prefix.trim_start_matches('/').to_owned();
                return Ok(Self {
                    location: Location::Bucket(Bucket {
                        prefix,
                        ..bucket.clone()
                    }),
                    folder: None,
                    relay: None,
                });
            }
        };
        let folder = make_folder(parent)?;
        let path = std::path::absolute(folder.path().join("store"));
        let path = path.and_then(|path| std::fs::create_dir(&path).map(|()| path));
        let path = path.map_err(BenchError::file("making a store in", folder.path()))?;
        Ok(Self {
            location: Location::Folder(path),
            folder: Some(folder),
            relay: None,
        })
    }

    /// Returns the address for `--cold` and `--store`.
    pub fn address(&self) -> String {
        let url = match &self.location {
            Location::Folder(path) => Url::from_file_path(path).expect("it is absolute"),
            Location::Bucket(bucket) => {
                let mut url = Url::parse(&self.location.to_string()).expect("it was an address");
                for (name, value) in [("endpoint", &bucket.endpoint), ("region", &bucket.region)] {
                    if let Some(value) = value {
                        url.query_pairs_mut().append_pair(name, value);
                    }
                }
                url
            }
        };
        url.into()
    }

    /// Prepares for `set_away`. It changes the address of a bucket to that of a relay.
    pub fn allow_outages(&mut self) -> Result<(), BenchError> {
        let Location::Folder(path) = &self.location else {
            return self.relay(0.0);
        };
        let file = path.with_extension("away");
        std::fs::write(&file, "").map_err(BenchError::file("writing", &file))
    }

    /// Changes the address of a bucket to that of a relay with this round-trip time.
    pub fn relay(&mut self, round_trip_ms: f64) -> Result<(), BenchError> {
        let Location::Bucket(bucket) = &mut self.location else {
            return Ok(());
        };
        let endpoint = bucket.endpoint.as_deref().unwrap_or_default();
        let parts = endpoint.split_once("://");
        let parts = parts.and_then(|(scheme, server)| Some((scheme, server.parse().ok()?)));
        let (scheme, server) = parts.ok_or_else(|| BenchError::Option {
            option: "--cold",
            given: format!("a bucket at the endpoint \"{endpoint}\""),
            wanted: "a folder, or a bucket at an endpoint such as http://127.0.0.1:9000, so that a relay can cause outages",
        })?;
        let relay = Relay::open(server, 1, round_trip_ms)?;
        bucket.endpoint = Some(format!("{scheme}://{}", relay.address));
        self.relay = Some(relay);
        Ok(())
    }

    /// Makes all requests to the store fail, or ends that outage.
    pub fn set_away(&self, is_away: bool) -> Result<(), BenchError> {
        if let Some(relay) = &self.relay {
            relay.set(if is_away { State::Closed } else { State::Open });
        }
        match &self.location {
            // The folder is atomically swapped with a file, so that no node can recreate the folder
            // during the swap.
            Location::Folder(path) if path.is_dir() == is_away => {
                let file = path.with_extension("away");
                rustix::fs::renameat_with(CWD, path, CWD, &file, RenameFlags::EXCHANGE)
                    .map_err(|errno| BenchError::file("moving", path)(errno.into()))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn describe(&self) -> String {
        match self.folder {
            Some(_) => "a temporary folder".to_owned(),
            None => self.location.to_string(),
        }
    }
}

#[test]
fn an_address_names_the_clusters_own_place() {
    let folder = tempfile::Builder::new().prefix("a #?%").tempdir().unwrap();
    let bucket = "s3://b/p?endpoint=http://127.0.0.1:9&region=r".parse().ok();
    for location in [None, bucket] {
        let store = Store::new(location.as_ref(), Some(folder.path()), 7).unwrap();
        assert_eq!(store.address().parse(), Ok(store.location.clone()));
        assert_eq!(store.describe() == "s3://b/p/bench-7", location.is_some());
    }
}
