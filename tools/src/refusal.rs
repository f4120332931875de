//! Translates errors of the engine and the benchmark into those of the catalogue.

use std::io;

use bench::BenchError;
use engine::error::{EngineError, OpenError};
use engine::folder::{CHANGE_CORES, CoreChangeError};
use engine::keys::KeysError;
use engine::protections::START;
use wal::inspect::InspectError;
use wal::{DeviceError, WalError};

use crate::catalogue::{Entry, cluster, cold, disk, environment, internal, restore, usage};
use crate::doctor;
use crate::failure::Failure;

const ENOSPC: i32 = 28;
const MOVE_AUTHORITY: &str =
    "move the folder `authority` to a machine that runs no node; a node needs only its own folder";

/// Returns the ways to let a node of this cluster listen beyond the loopback.
fn port_fix(cluster: u64, nodes: u32) -> Vec<String> {
    vec![
        format!(
            "make certificates once:  quorate cert new --domain bank.example --cluster {cluster} --node-count {nodes} --out tls"
        ),
        "copy tls/node-N to node N, and start it with  --tls tls/node-N,  but not with --plain-too"
            .to_owned(),
        "or, if everybody who can reach the port may move money:  --trust-network".to_owned(),
    ]
}

pub(crate) fn of_engine(error: &EngineError, location: &str) -> Failure {
    if let Some(shortage) = error.shortage() {
        return Failure::of_shortage(shortage, &error.to_string(), location);
    }
    let entry = match error {
        EngineError::Config(_) | EngineError::Addresses { .. } | EngineError::Region { .. } => {
            &usage::CONFIGURATION
        }
        EngineError::ColdAddress { .. } => &cold::COLD_ADDRESS,
        EngineError::ColdKeys { .. } => &cold::COLD_KEY,
        EngineError::ColdStore { .. } | EngineError::BackupIncomplete { .. } => {
            &cold::COLD_UNREACHABLE
        }
        EngineError::TlsForgotten { .. } => &cluster::TLS_FORGOTTEN,
        EngineError::CertificateOfAnother { .. } | EngineError::AuthorityOnNode { .. } => {
            &cluster::CERTIFICATE
        }
        EngineError::PortOpen { .. } => &usage::PORT_OPEN,
        EngineError::DoorElsewhere { .. } => &usage::GATEWAY_OPEN,
        EngineError::Door { .. } => &cluster::CANNOT_LISTEN,
        EngineError::FolderNotEmpty { dir } | EngineError::FolderNotFormatted { dir, .. }
            if engine::restore::is_unfinished(dir) =>
        {
            let cause = format!("{} holds a standby or an unfinished restore", dir.display());
            return Failure::new(&restore::UNFINISHED, cause, location);
        }
        EngineError::FolderNotEmpty { .. } => &disk::FOLDER_NOT_EMPTY,
        EngineError::FolderNotFormatted { .. } => &disk::NOT_FORMATTED,
        EngineError::FolderInUse { .. } => &disk::FOLDER_IN_USE,
        EngineError::CopiedInUse { .. } => &disk::COPIED_IN_USE,
        EngineError::FolderNewer { .. } => &disk::FOLDER_TOO_NEW,
        EngineError::FolderDamaged { .. } | EngineError::FolderMalformed { .. } => {
            &disk::IDENTITY_DAMAGED
        }
        EngineError::WrongCluster { .. } | EngineError::WrongMachine { .. } => {
            &disk::FOLDER_OF_ANOTHER
        }
        EngineError::File {
            action: CHANGE_CORES,
            source,
            ..
        } => return of_core_change(error, source, location),
        EngineError::File { action: START, .. } => &usage::PROTECTION_FORGOTTEN,
        EngineError::File { source, .. } => of_io(source),
        EngineError::Listen { .. } => &cluster::CANNOT_LISTEN,
        EngineError::Network { .. } => &usage::CONFIGURATION,
        EngineError::LockedMemory { .. } => &environment::LOCKED_MEMORY,
        EngineError::Ring { source, .. } => {
            doctor::ring_refused(source.raw_os_error().unwrap_or(0))
        }
        EngineError::Pin { .. } => &environment::TOO_FEW_CORES,
        EngineError::Start { .. } => &environment::OPEN_FILES,
        EngineError::Log { source, .. } => of_log(source),
        EngineError::Open { source, .. } => match source {
            OpenError::Log(source) => of_log(source),
            OpenError::Version(_) => &disk::FOLDER_TOO_NEW,
            _ => &disk::LOG_DAMAGED,
        },
        EngineError::LogFailed { .. } => &disk::DISK_FAILED,
        EngineError::StateDamaged { .. } => &disk::STATE_DAMAGED,
        EngineError::Panicked { .. } | EngineError::MachineFailed { .. } => {
            &internal::INVARIANT_BROKEN
        }
    };
    with_advice(Failure::new(entry, error.to_string(), location), error)
}

/// Adds the fixes and the flags that apply to this particular error, and not to all errors with its code.
fn with_advice(failure: Failure, error: &EngineError) -> Failure {
    match error {
        EngineError::PortOpen { cluster, nodes, .. } => {
            failure.with_fix(port_fix(*cluster, *nodes))
        }
        EngineError::AuthorityOnNode { .. } => failure.with_fix(vec![MOVE_AUTHORITY.to_owned()]),
        EngineError::Region { source, .. } => failure.with_fix(vec![source.remedy()]),
        EngineError::Config(engine::config::ConfigError::CpusMismatch { .. }) => {
            failure.also_at("--cpus")
        }
        EngineError::WrongCluster { .. } => failure.also_at("--cluster"),
        _ => failure,
    }
}

fn of_core_change(error: &EngineError, source: &io::Error, location: &str) -> Failure {
    let refused = |cause| Failure::new(&disk::CORES_UNCHANGED, cause, location).also_at("--cores");
    let remedy = match source.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(CoreChangeError::Damaged(_)) => {
            "wait until `quorate status` is healthy and the log is truncated past any gap"
        }
        Some(CoreChangeError::Copied(_)) => "wait until `quorate status` is healthy",
        Some(
            CoreChangeError::Unreadable(_, WalError::Device(device))
            | CoreChangeError::Unwritable(WalError::Device(device)),
        ) => {
            let errno = std::error::Error::source(device).map(|errno| format!(": {errno}"));
            let cause = format!("{error}: {device}{}", errno.unwrap_or_default());
            return match device.shortage() {
                Some(shortage) => Failure::of_shortage(shortage, &cause, location),
                None => refused(cause),
            };
        }
        _ => return refused(error.to_string()),
    };
    let keep = disk::CORES_UNCHANGED.fix[0].to_owned();
    let then = format!("then {remedy}, and restart the node with the new number");
    refused(error.to_string()).with_fix(vec![keep, then])
}

/// Returns the catalogue's entry for an error of the key handling.
pub(crate) fn of_keys(error: &KeysError) -> &'static Entry {
    match error {
        KeysError::Forgotten => &disk::KEYS_FORGOTTEN,
        KeysError::ClusterEncrypted(_) => &disk::CLUSTER_ENCRYPTED,
        KeysError::Keyring(_) | KeysError::UnknownKey(_) => &disk::KEYRING_UNUSABLE,
        _ if error.is_passing() => &disk::KEY_PROVIDER_AWAY,
        _ => &disk::KEYS_WRONG,
    }
}

fn of_io(error: &io::Error) -> &'static Entry {
    if let Some(error) = error.get_ref().and_then(|inner| inner.downcast_ref()) {
        return of_keys(error);
    }
    match error.raw_os_error() {
        Some(ENOSPC) => &disk::DISK_FULL,
        None if error.kind() == io::ErrorKind::StorageFull => &usage::NO_ROOM,
        _ => &disk::FOLDER_UNUSABLE,
    }
}

fn of_log(error: &WalError) -> &'static Entry {
    match error {
        WalError::Device(DeviceError::Full) => &disk::DISK_FULL,
        WalError::Device(DeviceError::Locked) => &disk::FOLDER_IN_USE,
        WalError::Device(DeviceError::Barred(errno)) => doctor::ring_refused(errno.0),
        _ if *error == WalError::KEY_MISSING => &disk::KEYRING_UNUSABLE,
        WalError::Device(_) => &disk::DISK_FAILED,
        WalError::NewerFormat { .. } => &disk::FOLDER_TOO_NEW,
        WalError::WrongIdentity { .. } => &disk::FOLDER_OF_ANOTHER,
        _ => &disk::LOG_DAMAGED,
    }
}

/// Translates an error of reading a log.
pub(crate) fn of_inspect(error: &InspectError, location: &str) -> Failure {
    let entry = match error {
        InspectError::Device(DeviceError::Locked) => &disk::FOLDER_IN_USE,
        InspectError::Device(_) => &disk::FOLDER_UNUSABLE,
        InspectError::Wal(source) => of_log(source),
        InspectError::NoHeader => &disk::LOG_DAMAGED,
    };
    let mut cause = error.to_string();
    let mut source = std::error::Error::source(error);
    while let Some(next) = source {
        cause += &format!(": {next}");
        source = next.source();
    }
    Failure::new(entry, cause, location)
}

pub(crate) fn of_bench(error: &BenchError) -> Failure {
    let (entry, location) = match error {
        BenchError::Option { option, .. } => (&usage::VALUES_CONTRADICT, (*option).to_owned()),
        BenchError::Format { node, .. } | BenchError::Exited { node, .. } => {
            (&internal::CHILD_DIED, format!("node {node}"))
        }
        BenchError::File { path, source, .. } => (of_io(source), path.display().to_string()),
        BenchError::Refused { node, .. } => (&cluster::BUSY, format!("node {node}")),
        _ => (&internal::RUN_FAILED, "quorate bench".to_owned()),
    };
    Failure::new(entry, error.to_string(), location)
}
