//! Tests that encrypted files stay readable whatever the host program does with SIGBUS.
//!
//! Handlers belong to a whole process, so each test runs in a child, which is this test binary.
#![expect(unsafe_code, reason = "signal handlers have no safe form")]

use std::os::fd::AsRawFd;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitStatus, Stdio};
use std::ptr::null_mut;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use engine::Server;
use engine::keys::{FolderKeys, Provider};
use engine::security::Security;
use libc::{SIGBUS, c_int, c_void, siginfo_t};
use wal::archive::{FileKind, Name};
use wal::cipher::DataKeys;
use wal::cipher::file::{EncryptedFile, Encryptor};
use wal::mapping::{self, Mapping};

use super::bank::Bank;
use crate::processes::{CHAPTER_ROWS, MINIATURE, until};

type Handler = extern "C" fn(c_int, *mut siginfo_t, *mut c_void);

const IS_CHILD: &str = "QUORATE_SIGNAL_TEST";
/// The exit code of a child whose own signal handler received the last signal.
const HANDLED: i32 = 42;

static CALLS: AtomicUsize = AtomicUsize::new(0);
/// The previous SIGBUS handler, which the host program replaced when it installed its own.
static FOUND: AtomicUsize = AtomicUsize::new(0);

/// Runs the calling test again in a child, where `host` is called, and returns how the child ended.
fn in_child(host: fn()) -> ExitStatus {
    if std::env::var_os(IS_CHILD).is_some() {
        engine::keys::forbid_core_dumps();
        host();
        std::process::exit(HANDLED);
    }
    let mut command = Command::new(std::env::current_exe().expect("this binary"));
    let thread = std::thread::current();
    command.args([
        "--exact",
        thread.name().expect("the test's name"),
        "--nocapture",
    ]);
    command.env(MINIATURE, CHAPTER_ROWS.to_string());
    let ended = command.env(IS_CHILD, "1").stdout(Stdio::null()).status();
    ended.expect("this binary runs")
}

fn install(handler: Handler) {
    install_with(handler, 0);
}

fn install_with(handler: Handler, flags: c_int) {
    // SAFETY: zeros are a valid action, and the handler has the signature that the flag requires.
    unsafe {
        let (mut new, mut old): (libc::sigaction, libc::sigaction) = std::mem::zeroed();
        (new.sa_sigaction, new.sa_flags) = (handler as usize, libc::SA_SIGINFO | flags);
        assert_eq!(libc::sigaction(SIGBUS, &raw const new, &raw mut old), 0);
        FOUND.store(old.sa_sigaction, SeqCst);
    }
}

extern "C" fn counts(_: c_int, _: *mut siginfo_t, _: *mut c_void) {
    CALLS.fetch_add(1, SeqCst);
}

extern "C" fn removes_itself(signal: c_int, info: *mut siginfo_t, context: *mut c_void) {
    counts(signal, info, context);
    // SAFETY: the default action is always valid.
    unsafe { libc::signal(SIGBUS, libc::SIG_DFL) };
}

extern "C" fn exits(_: c_int, _: *mut siginfo_t, _: *mut c_void) {
    // SAFETY: a signal handler may end the process in this way.
    unsafe { libc::_exit(HANDLED + CALLS.load(SeqCst) as i32) }
}

extern "C" fn chains(signal: c_int, info: *mut siginfo_t, context: *mut c_void) {
    counts(signal, info, context);
    // SAFETY: the handler that was found is Quorate's, which has this signature.
    unsafe { std::mem::transmute::<usize, Handler>(FOUND.load(SeqCst))(signal, info, context) }
}

fn block_all_signals() {
    // SAFETY: zeros are a valid set, and the set outlives the calls.
    unsafe {
        let mut all: libc::sigset_t = std::mem::zeroed();
        libc::sigfillset(&raw mut all);
        libc::pthread_sigmask(libc::SIG_BLOCK, &raw const all, null_mut());
    }
}

fn send() {
    // SAFETY: sending a signal touches no memory.
    assert_eq!(unsafe { libc::raise(SIGBUS) }, 0);
}

/// Causes a SIGBUS that is not Quorate's, by reading beyond the end of a mapped file.
fn fault() {
    let file = tempfile::tempfile().expect("a temporary file");
    // SAFETY: the address is mapped, and the read is meant to raise the signal.
    unsafe {
        let page = libc::mmap(
            null_mut(),
            1,
            libc::PROT_READ,
            libc::MAP_SHARED,
            file.as_raw_fd(),
            0,
        );
        page.cast::<u8>().read_volatile();
    }
}

fn encrypted() -> Mapping {
    let (group, kind, number) = (1, FileKind::Chapter, 2);
    let (keys, name) = (
        DataKeys::new(&[1; _], &[]),
        Name {
            group,
            kind,
            number,
        },
    );
    let mut file = tempfile::tempfile().expect("a temporary file");
    let mut encryptor = Encryptor::new(&keys, name).expect("a salt");
    encryptor.write(b"clear", true, &mut file).expect("room");
    let file = EncryptedFile::open(file, Some(name)).and_then(|file| file.with_keys(&keys));
    mapping::map_encrypted(file.expect("it is sound")).expect("a mapping")
}

/// Reads the file so that it must be decrypted again.
fn read(map: &Mapping) {
    map.evict();
    assert_eq!(map.as_ref(), b"clear");
}

#[test]
fn a_signal_that_is_blocked_or_sent_harms_no_reader() {
    let ended = in_child(|| {
        let map = encrypted();
        for _ in 0..2 {
            send();
            read(&map);
        }
        std::thread::scope(|scope| {
            scope.spawn(|| {
                block_all_signals();
                read(&map);
            });
        });
    });
    assert_eq!(ended.code(), Some(HANDLED));
}

#[test]
fn an_earlier_handler_gets_its_signal_and_cannot_remove_ours() {
    let ended = in_child(|| {
        install(removes_itself);
        let map = encrypted();
        read(&map);
        for _ in 0..2 {
            send();
            read(&map);
        }
        assert_eq!(CALLS.load(SeqCst), 1);
    });
    assert_eq!(ended.code(), Some(HANDLED));
}

#[test]
fn a_later_handler_gets_only_its_own_faults() {
    let ended = in_child(|| {
        let map = encrypted();
        install(exits);
        mapping::handler::keep();
        read(&map);
        CALLS.store(1, SeqCst);
        fault();
    });
    assert_eq!(ended.code(), Some(HANDLED + 1));
}

#[test]
fn a_fault_of_nobody_ends_the_process_although_a_later_handler_calls_ours() {
    let ended = in_child(|| {
        let map = encrypted();
        install(chains);
        mapping::handler::keep();
        send();
        read(&map);
        assert_eq!(CALLS.load(SeqCst), 1);
        fault();
    });
    assert_eq!(ended.signal(), Some(SIGBUS));
}

#[test]
fn a_one_shot_handler_is_called_once_for_each_installation() {
    extern "C" fn exits_at_third_call(signal: c_int, info: *mut siginfo_t, context: *mut c_void) {
        if CALLS.fetch_add(1, SeqCst) == 2 {
            exits(signal, info, context);
        }
    }
    let ended = in_child(|| {
        let map = encrypted();
        for calls in 1..=2 {
            install_with(exits_at_third_call, libc::SA_RESETHAND);
            mapping::handler::keep();
            send();
            send();
            read(&map);
            assert_eq!(CALLS.load(SeqCst), calls);
        }
        fault();
    });
    assert_eq!(ended.signal(), Some(SIGBUS));
}

#[test]
fn an_embedded_server_reads_its_chapters_whatever_its_host_does() {
    let ended = in_child(|| {
        let mut bank = Bank::new();
        block_all_signals();
        let (dir, keys) = (bank.path().join("n"), bank.path().join("k"));
        let provider = Provider::new(&format!("file:{}", keys.display())).expect("a key");
        let keys = FolderKeys::open(&dir, None, provider).expect("it opens");
        let builder = Server::builder(&dir).security(Security::default().with_keys(keys));
        let _server = builder.start().expect("it starts");
        bank.open_accounts();
        until("there is a chapter", || {
            bank.pay();
            bank.has("/chapter-")
        });
        crate::processes::signal(std::process::id(), "-BUS");
        install(counts);
        bank.pay();
        bank.look_up();
    });
    assert_eq!(ended.code(), Some(HANDLED));
}
