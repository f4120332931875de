//! The thread that moves a node's groups to the program's version, and the file that records a folder's version.
//!
//! A group is upgraded only when every member's program has the new version, because a member without it would stop. A
//! group that has applied nothing gets its first version through the same upgrade request. Otherwise a later rolling
//! upgrade would decide that version.
//!
//! The file `application` has one line: the name, the version and its hash. The file lets a node refuse the wrong
//! program right at the start. Safety does not depend on the file, because every log entry and snapshot has its version
//! too.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use machine::ids::{GroupId, NodeId};
use node::config::files::replace_file;
use node::runtime::service_thread::ServiceThread;
use node::{Client, ClientError, EngineError, Status};

use crate::codec::decode;
use crate::replicas::Replicas;
use crate::versions::Versions;
use crate::wire::{GET_TAGS, Tag, Tags, UPGRADE};

const FILE: &str = "application";
const FILE_BYTES_MAX: u64 = 256;
/// The pause between two attempts doubles from the first of these to the second.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);
const PATIENCE: Duration = Duration::from_millis(500);
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the application version that a folder has recorded. Fails if the program does not contain that version.
pub(crate) fn check_folder(dir: &Path, versions: &Versions) -> Result<Option<Tag>, EngineError> {
    let text = match wal::whole_file::read(&dir.join(FILE), FILE_BYTES_MAX) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        text => text.map_err(EngineError::file("open", dir.join(FILE)))?,
    };
    // If the file names another application, the node refuses the folder later. A damaged file is rewritten.
    let tag = str::from_utf8(&text).ok().and_then(|text| {
        let numbers = text.strip_prefix(versions.name())?.strip_prefix(' ')?;
        let (version, shape) = numbers.trim_end().split_once(' ')?;
        let (version, shape) = (version.parse().ok()?, shape.parse().ok()?);
        Some(Tag { version, shape })
    });
    match tag.map(|tag| versions.find(tag)) {
        Some(Err(cause)) => Err(EngineError::file("open", dir)(io::Error::other(cause))),
        _ => Ok(tag),
    }
}

/// One node's part in upgrades.
pub(crate) struct Upgrades {
    pub(crate) dir: PathBuf,
    pub(crate) node: NodeId,
    pub(crate) client: Client,
    pub(crate) versions: Arc<Versions>,
    pub(crate) replicas: Replicas,
    /// The version in the folder's file.
    pub(crate) recorded: Option<Tag>,
}

impl Upgrades {
    /// Starts the thread, which ends when all groups of the node run at the program's version.
    pub(crate) fn start(mut self) -> io::Result<ServiceThread> {
        self.client.set_patience(PATIENCE);
        ServiceThread::start("upgrades", STOP_TIMEOUT, move |stop| self.run(stop))
    }

    fn run(&mut self, stop: &AtomicBool) {
        let own = self.versions.newest().tag;
        let (mut pause, mut reported) = (PAUSE_MIN, None);
        loop {
            thread::park_timeout(pause);
            pause = (2 * pause).min(PAUSE_MAX);
            let is_stopped = stop.load(Ordering::Acquire);
            let mut behind = self.replicas.versions();
            let newest = behind.iter().filter_map(|(_, tag)| *tag);
            self.record(newest.max_by_key(|tag| tag.version));
            behind.retain(|(_, tag)| *tag != Some(own));
            if is_stopped || (behind.is_empty() && self.recorded == Some(own)) {
                return;
            }
            for (group, tag) in behind {
                if stop.load(Ordering::Acquire) {
                    break;
                }
                let Err(node) = self.upgrade(GroupId(group), own) else {
                    continue;
                };
                if tag.is_some() && reported.replace(node) != Some(node) {
                    let (name, version, node) = (self.versions.name(), own.version, node.0);
                    log::info!(
                        "version {version} of `{name}` begins when every member runs it, and node {node} does not yet"
                    );
                }
                break;
            }
        }
    }

    /// Asks a group to run at the program's version. If some member is not known to have that version, this asks
    /// nothing and returns that member.
    fn upgrade(&mut self, group: GroupId, own: Tag) -> Result<(), NodeId> {
        // Ask the leader, because the local replica may merely be lagging.
        match self.client.request(group, GET_TAGS, Vec::new()) {
            Ok(tags) if decode::<Tags>(&tags).is_some_and(|tags| tags.group != Some(own)) => {}
            _ => return Ok(()),
        }
        let members = self.client.members_at(self.node);
        let members = members.filter(|members| members.contains(&self.node));
        for node in members.ok_or(self.node)? {
            match self.client.read_local(node, group, GET_TAGS, Vec::new()) {
                Ok(tags) if decode::<Tags>(&tags).is_some_and(|tags| tags.program == own) => {}
                // The cluster keeps this group on other nodes.
                Err(ClientError::Refused(Status::UnknownGroup)) => {}
                _ => return Err(node),
            }
        }
        // The next round shows whether the upgrade has taken effect.
        let _ = self.client.request(group, UPGRADE, own.to_bytes().to_vec());
        Ok(())
    }

    fn record(&mut self, newest: Option<Tag>) {
        let is_news = |tag: &Tag| self.recorded.is_none_or(|old| old.version < tag.version);
        let Some(tag) = newest.filter(is_news) else {
            return;
        };
        let line = format!("{} {} {}\n", self.versions.name(), tag.version, tag.shape);
        match replace_file(&self.dir, FILE, &line) {
            Ok(()) => self.recorded = Some(tag),
            Err(error) => log::debug!("the folder's version is not recorded yet: {error}"),
        }
    }
}
