//! Tests that the C header matches the source, and that C programs can move money through a real
//! node.

#[path = "../../../net/tests/authority.rs"]
#[expect(dead_code, reason = "signs for the tests of connections, too")]
mod authority;

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use engine::gateway::{GatewayOptions, with_sessions};
use engine::security::Security;
use engine::tls::Tls;
use engine::{FormatOptions, Io, Layout, Node, NodeAddress, Options, format};
use ledger::ledger::Ledger;

use crate::authority::Authorities;

mod world {
    /// The cluster number for which the test certificates are issued.
    pub(crate) const CLUSTER: u64 = 5;
}

const HERE: &str = env!("CARGO_MANIFEST_DIR");

/// Returns the header's constants for flags and statuses, with the ledger's own values.
fn constants() -> String {
    use ledger::account::AccountFlags;
    use ledger::filter::{AccountFilter, QueryFilter};
    use ledger::status::{
        CreateAccountStatus, CreateTransferStatus, CreditLimitStatus, DetailStatus, PutStatus,
    };
    use ledger::transfer::TransferFlags;

    let mut text = String::new();
    macro_rules! flags {
        ($of:literal $prefix:literal $type:ident $bits:expr; $($name:ident)*) => {
            text += &format!("\n// The bits of `flags` in {}.\n", $of);
            $(text += &format!("#define {}_{} {:#x}u\n", $prefix, stringify!($name), $bits($type::$name));)*
        };
    }
    flags!("an account" "QUORATE_ACCOUNT_FLAG" AccountFlags |flag: AccountFlags| flag.0;
        LINKED DEBITS_MUST_NOT_EXCEED_CREDITS CREDITS_MUST_NOT_EXCEED_DEBITS HISTORY IMPORTED CLOSED);
    flags!("a transfer" "QUORATE_TRANSFER_FLAG" TransferFlags |flag: TransferFlags| flag.0;
        LINKED PENDING POST_PENDING_TRANSFER VOID_PENDING_TRANSFER BALANCING_DEBIT BALANCING_CREDIT
        CLOSING_DEBIT CLOSING_CREDIT IMPORTED);
    flags!("a filter on an account's transfers" "QUORATE_ACCOUNT_FILTER_FLAG" AccountFilter u32::from;
        DEBITS CREDITS REVERSED);
    flags!("a query" "QUORATE_QUERY_FILTER_FLAG" QueryFilter u32::from; REVERSED);
    macro_rules! statuses {
        ($of:literal $prefix:literal $type:ident) => {
            text += &format!(
                "\n// The values of `status` in the result for {}; see docs/reference/statuses.md.\n",
                $of
            );
            for status in $type::ALL {
                let name = status.name().to_uppercase();
                text += &format!("#define {}_{name} {}u\n", $prefix, status.number());
            }
        };
    }
    statuses!("an account" "QUORATE_ACCOUNT" CreateAccountStatus);
    statuses!("a transfer" "QUORATE_TRANSFER" CreateTransferStatus);
    statuses!("a credit limit" "QUORATE_CREDIT_LIMIT" CreditLimitStatus);
    statuses!("an event with details" "QUORATE_DETAIL" DetailStatus);
    statuses!("a replaced attachment or a defined ledger" "QUORATE_PUT" PutStatus);
    text.trim_end().to_owned()
}

#[test]
fn the_header_is_what_the_source_says() {
    let config = cbindgen::Config::from_file(Path::new(HERE).join("cbindgen.toml"));
    let bindings = cbindgen::Builder::new()
        .with_config(config.expect("its configuration"))
        .with_after_include(constants())
        .with_src(Path::new(HERE).join("src/lib.rs"))
        .with_src(Path::new(HERE).join("src/records.rs"))
        .generate()
        .expect("a header");
    let mut header = Vec::new();
    bindings.write(&mut header);
    let path = Path::new(HERE).join("include/quorate.h");
    if std::env::var_os("QUORATE_WRITE_HEADER").is_some() {
        std::fs::write(&path, &header).expect("it can be written");
    }
    let written = std::fs::read(&path).unwrap_or_default();
    assert!(
        written == header,
        "include/quorate.h is not what cbindgen writes: run this test with QUORATE_WRITE_HEADER=1"
    );
}

/// Starts a node in this process. Tries up to three ports, because another process may take a free
/// port first.
fn node(dir: &Path, security: &Security, groups: u64) -> (Node, SocketAddr) {
    for attempt in 0..3 {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        drop(listener);
        let dir = dir.join(attempt.to_string());
        let mut layout = Layout::new(5, vec![NodeAddress { id: 1, address }], 1, groups);
        layout.segment_bytes = 4 << 20;
        let options = FormatOptions {
            layout,
            node: 1,
            prewrite_bytes: 0,
        };
        format(&dir, &options).expect("an empty folder");
        let options = Options {
            io: Io::Threads,
            election_timeout_ms: 300,
            awake_us: 0,
            tigerbeetle: Some(GatewayOptions {
                address: SocketAddr::new(address.ip(), 0),
                anywhere: false,
            }),
            ..Options::default()
        };
        let machine = |group, _| {
            let limits = ledger::limits::Limits {
                accounts_max: 100,
                transfers_max: 100,
                ..ledger::limits::Limits::default()
            };
            with_sessions(group, Ledger::new(limits).expect("small limits"))
        };
        let builder = Node::builder(&dir).options(options.clone());
        let started = builder.security(security.clone()).start(machine);
        if let Ok(node) = started {
            return (node, address);
        }
    }
    panic!("no node starts");
}

#[test]
fn why_a_call_failed_is_told_in_words() {
    let nobody = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = nobody.local_addr().expect("it is bound");
    drop(nobody);
    let address = std::ffi::CString::new(address.to_string()).expect("no zero");
    let mut client = std::ptr::null_mut();
    let mut text = [1_u8; 24];
    #[expect(unsafe_code, reason = "as a program in C calls it")]
    // SAFETY: the address is zero-terminated, and both output pointers are valid for writing.
    let (status, whole) = unsafe {
        let status = quorate::quorate_connect(5, address.as_ptr(), &raw mut client);
        let whole = quorate::quorate_last_error(text.as_mut_ptr().cast(), text.len());
        (status, whole)
    };
    assert_eq!(status, quorate::QuorateStatus::NoNode);
    assert_eq!(&text, b"no node of the cluster \0");
    assert!(whole > text.len(), "the cause follows");
}

#[test]
fn an_address_that_is_none_is_told_in_words() {
    let mut client = std::ptr::null_mut();
    let mut text = [0_u8; 100];
    #[expect(unsafe_code, reason = "as a program in C calls it")]
    // SAFETY: the address is zero-terminated, and both output pointers are valid for writing.
    let status = unsafe {
        let status = quorate::quorate_connect(5, c"nonsense".as_ptr(), &raw mut client);
        quorate::quorate_last_error(text.as_mut_ptr().cast(), text.len());
        status
    };
    assert_eq!(status, quorate::QuorateStatus::Invalid);
    assert!(text.starts_with(b"the addresses are not HOST:PORT, separated by commas: the port is"));
}

#[test]
fn a_folder_without_certificates_is_told_in_words() {
    let mut client = std::ptr::null_mut();
    let mut text = [0_u8; 100];
    #[expect(unsafe_code, reason = "as a program in C calls it")]
    // SAFETY: the strings are zero-terminated, and both output pointers are valid for writing.
    let status = unsafe {
        let (address, folder) = (c"127.0.0.1:1".as_ptr(), c"/nowhere".as_ptr());
        let status = quorate::secured::quorate_connect_tls(5, address, folder, &raw mut client);
        quorate::quorate_last_error(text.as_mut_ptr().cast(), text.len());
        status
    };
    assert_eq!(status, quorate::QuorateStatus::Invalid);
    assert!(text.starts_with(b"cannot read /nowhere/cert.pem: "));
}

/// Returns the folder with the newest build of the library. Cargo tells a test no such path, and puts each
/// build of this package's targets in a folder of its own, `target/debug/build/quorate-c/<hash>/out`.
fn library_folder() -> PathBuf {
    let test = std::env::current_exe().expect("it runs");
    let package = test.ancestors().nth(3).expect("the package's builds");
    let builds = fs::read_dir(package).expect("it is a folder").flatten();
    let with_time = |folder: PathBuf| {
        let built = folder
            .join("libquorate.so")
            .metadata()
            .ok()?
            .modified()
            .ok()?;
        Some((built, folder))
    };
    let folders = builds.map(|build| build.path().join("out"));
    let newest = folders.filter_map(with_time).max();
    newest.expect("Cargo builds the library before its tests").1
}

/// Compiles a program in C against the header and the library, into a folder.
fn compile(source: &str, folder: &Path) -> Command {
    let program = folder.join("program");
    let library = library_folder();
    let compiled = Command::new("cc")
        .args(["-std=c99", "-Wall", "-Wextra", "-Werror", "-o"])
        .arg(&program)
        .arg(Path::new(HERE).join(source))
        .arg("-I")
        .arg(Path::new(HERE).join("include"))
        .arg("-L")
        .arg(&library)
        .arg("-lquorate")
        .output()
        .expect("there is a C compiler");
    let error = String::from_utf8_lossy(&compiled.stderr);
    assert!(compiled.status.success(), "{error}");
    let mut command = Command::new(&program);
    command.env("LD_LIBRARY_PATH", &library);
    command
}

#[test]
fn a_program_in_c_moves_money() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let mut program = compile("examples/move_money.c", folder.path());
    let (node, address) = node(folder.path(), &Security::default(), 1);
    let run = program.args(["5", &address.to_string()]).output();
    let run = run.expect("it can be run");
    let (out, err) = (
        String::from_utf8_lossy(&run.stdout),
        String::from_utf8_lossy(&run.stderr),
    );
    assert!(run.status.success(), "{:?}: {out}{err}", run.status);
    assert_eq!(out, "moved 42\n");
    node.stop().expect("it stops in order");
}

#[test]
fn a_program_in_c_pays_over_two_groups_and_reads_the_past() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let (node, address) = node(folder.path(), &Security::default(), 2);
    for source in ["tests/books.c", "tests/details.c"] {
        let run = compile(source, folder.path())
            .arg(address.to_string())
            .output();
        let run = run.expect("it can be run");
        assert!(run.status.success(), "{run:?}");
    }
    node.stop().expect("it stops in order");
}

/// Writes the certificates and the key of `holder` to a new subfolder, and returns its path.
fn certificates(authorities: &Authorities, holder: &str, folder: &Path) -> PathBuf {
    let folder = folder.join(holder.replace('/', "-"));
    fs::create_dir(&folder).expect("a new folder");
    let files = authorities.files(holder);
    for (name, pem) in [
        ("cert.pem", files.certificate),
        ("key.pem", files.key),
        ("nodes.pem", files.nodes),
        ("clients.pem", files.clients),
    ] {
        fs::write(folder.join(name), pem).expect("a file");
    }
    let private = fs::Permissions::from_mode(0o600);
    fs::set_permissions(folder.join("key.pem"), private).expect("our file");
    folder
}

#[test]
fn a_program_in_c_moves_money_over_tls() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let mut program = compile("examples/move_money.c", folder.path());
    let authorities = Authorities::new();
    let own = certificates(&authorities, "node/1", folder.path());
    let tls = Tls::open(&own).expect("good certificates");
    let (node, address) = node(folder.path(), &Security::default().with_tls(tls), 1);
    let client = certificates(&authorities, "client/payments", folder.path());
    let run = program.args(["5", &address.to_string()]).arg(&client);
    let run = run.output().expect("it can be run");
    let err = String::from_utf8_lossy(&run.stderr);
    assert_eq!(String::from_utf8_lossy(&run.stdout), "moved 42\n", "{err}");

    let gateway = node.gateway().expect("it has one").address();
    let mut program = compile("tests/choices.c", folder.path());
    let run = program
        .args([address.to_string(), gateway.to_string()])
        .arg(client)
        .output();
    let run = run.expect("it can be run");
    assert!(run.status.success(), "{run:?}");
    node.stop().expect("it stops in order");
}

#[test]
fn a_program_with_every_symbol_of_the_first_header_runs() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let run = compile("tests/symbols.c", folder.path()).output();
    let out = run.expect("it can be run").stdout;
    assert_eq!(String::from_utf8_lossy(&out), "1 9 1\n");
}
