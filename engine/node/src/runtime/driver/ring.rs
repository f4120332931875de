//! Finds out whether this process can use io_uring, and so which driver it should use.

use std::io;

use io_uring::{IoUring, Probe, opcode};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::config::Io;
use crate::config::error::EngineError;

/// The bytes of lockable memory that glommio requires to create its rings.
const LOCKED_BYTES_MIN: u64 = 512 << 10;

/// Operations that the log and the runtime submit.
const NEEDED: [(&str, u8); 9] = [
    ("write_fixed", opcode::WriteFixed::CODE),
    ("read", opcode::Read::CODE),
    ("fsync", opcode::Fsync::CODE),
    ("poll_add", opcode::PollAdd::CODE),
    ("accept", opcode::Accept::CODE),
    ("connect", opcode::Connect::CODE),
    ("send", opcode::Send::CODE),
    ("recv", opcode::Recv::CODE),
    ("timeout", opcode::Timeout::CODE),
];

impl Io {
    /// Returns [`Io::Glommio`] if it is compiled in and io_uring works in this process, and
    /// [`Io::Threads`] otherwise. It may raise the process's limit on locked memory.
    #[must_use]
    pub fn detect() -> Self {
        let works = cfg!(feature = "glommio")
            && ensure_locked_memory(0).is_ok()
            && missing_operations().is_ok_and(|missing| missing.is_empty());
        if works { Self::Glommio } else { Self::Threads }
    }

    /// Fails if this driver cannot run in this process.
    pub(crate) fn check(self) -> Result<(), EngineError> {
        if self == Self::Glommio {
            ensure_locked_memory(0)?;
            missing_operations().map_err(|source| EngineError::Ring { core: 0, source })?;
        }
        Ok(())
    }
}

/// Creates a ring, and returns the names of the needed operations that the kernel lacks.
///
/// # Errors
/// Returns the error of `io_uring_setup`.
pub fn missing_operations() -> io::Result<Vec<&'static str>> {
    let (ring, mut probe) = (IoUring::new(8)?, Probe::new());
    // A kernel that cannot be probed (before 5.6) also lacks the needed operations.
    let is_probed = ring.submitter().register_probe(&mut probe).is_ok();
    let is_missing = |(_, code): &&(_, u8)| !is_probed || !probe.is_supported(*code);
    Ok(NEEDED
        .iter()
        .filter(is_missing)
        .map(|(name, _)| *name)
        .collect())
}

/// Raises the soft limit of locked memory to the hard limit, so that the log can register its
/// buffers. Also tries to raise the hard limit if it is too low for glommio's rings.
pub(super) fn ensure_locked_memory(core: u16) -> Result<(), EngineError> {
    let limit = getrlimit(Resource::Memlock);
    let enough = |limit: Option<u64>| limit.is_none_or(|bytes| bytes >= LOCKED_BYTES_MIN);
    if enough(limit.current) && limit.current == limit.maximum {
        return Ok(());
    }
    let maximum = if enough(limit.maximum) {
        limit.maximum
    } else {
        Some(LOCKED_BYTES_MIN)
    };
    let raised = Rlimit {
        current: maximum,
        maximum,
    };
    if setrlimit(Resource::Memlock, raised).is_ok() || enough(limit.current) {
        return Ok(());
    }
    let (limit, needed) = (limit.maximum.unwrap_or(u64::MAX), LOCKED_BYTES_MIN);
    Err(EngineError::LockedMemory {
        core,
        limit,
        needed,
    })
}
