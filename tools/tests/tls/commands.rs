//! Tests of `quorate cert` and of the files in a TLS folder, without a running node.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use super::*;

const NEW: &str = "cert new --domain bank.example --cluster 5 --node-count 1";

/// Runs a command line, and returns everything that it printed and its exit code.
fn run_command(base: &Path, line: &str) -> (String, Option<i32>) {
    let (code, text) = Shell::new(base).run(&format!("{line} --output json"));
    (text, code)
}

#[track_caller]
fn assert_fails(base: &Path, line: &str, cause: &str) {
    let (text, code) = run_command(base, line);
    assert!(code != Some(0) && text.contains(cause), "{line}: {text}");
}

/// Runs the command lines at the same time, and returns how many succeeded.
fn at_once(base: &Path, lines: &[String]) -> usize {
    std::thread::scope(|scope| {
        let threads = lines
            .iter()
            .map(|line| scope.spawn(|| run_command(base, line).1));
        let codes = threads
            .collect::<Vec<_>>()
            .into_iter()
            .map(|thread| thread.join());
        codes.filter(|code| matches!(code, Ok(Some(0)))).count()
    })
}

#[test]
fn commands_that_run_at_the_same_time_lose_no_certificate_and_no_revocation() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let base = base.path();
    let each =
        |line: &str| -> Vec<String> { (0..8).map(|n| line.replace('#', &n.to_string())).collect() };
    let lines = |file: &str| {
        fs::read_to_string(base.join(file))
            .expect("a list")
            .lines()
            .count()
    };
    assert_eq!(at_once(base, &each(NEW)), 1);
    let folders = fs::read_dir(base.join("tls")).expect("a folder");
    assert_eq!(folders.count(), 3, "the losers leave nothing");
    assert_eq!(at_once(base, &each("cert add client same")), 1);
    assert_eq!(at_once(base, &each("cert add client c#")), 8);
    let mixed = [
        each("cert revoke tls/client-c#"),
        each("cert renew tls/node-1"),
    ];
    assert_eq!(at_once(base, &mixed.concat()), 16);
    assert_eq!(lines("tls/authority/issued.txt"), 2 + 1 + 8 + 8);
    assert_eq!(lines("tls/authority/revoked.txt"), 8);
    assert_eq!(tls(base, "node-1").credentials().revoked(), 8);
}

#[test]
fn a_list_or_a_revocation_does_not_pass_without_its_effect() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let base = base.path();
    assert_fails(base, "cert list .", "there is no cert.pem");
    certificates(base);
    Shell::new(base).json("cert list");
    let list = base.join("tls/authority/revoked.txt");
    assert_fails(
        base,
        "cert revoke tls/node-2 tls/client-typo",
        "never issued",
    );
    assert!(!list.exists(), "a refusal changes nothing");
    fs::write(&list, "nonsense\n").expect("it is ours");
    assert_fails(base, "cert revoke tls/node-2", "line 1 is not");
    // The file lacks its final newline, as with some editors.
    fs::write(&list, "client/old 01").expect("it is ours");
    Shell::new(base).json("cert revoke tls/node-2");
    assert_fails(base, "cert list tls/node-2", "node/2 is revoked");
    assert_fails(base, "cert renew tls/node-1 tls/node-2", "renew it alone");
    Shell::new(base).json("cert renew tls/node-2");
    Shell::new(base).json("cert list");
    fs::remove_file(base.join("tls/node-3/cert.pem")).expect("it is ours");
    assert_fails(base, "cert list", "node-3/cert.pem");
}

#[test]
fn every_file_has_a_limit_of_size_and_a_key_is_at_most_readable_by_its_group() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let base = base.path();
    certificates(base);
    let (open, renew) = (
        "proxy --gateways 127.0.0.1:1 --tls tls/node-1",
        "cert renew tls/node-1",
    );
    for (file, line, limit) in [
        ("node-1/cert.pem", open, "64 KiB"),
        ("node-1/key.pem", open, "64 KiB"),
        ("node-1/nodes.pem", open, "1 MiB"),
        ("node-1/clients.pem", open, "1 MiB"),
        ("node-1/revoked.txt", open, "16 MiB"),
        ("authority/name", renew, "1 KiB"),
        ("authority/nodes.key", renew, "64 KiB"),
        ("authority/clients.pem", renew, "1 MiB"),
        ("authority/issued.txt", renew, "16 MiB"),
    ] {
        let file_at = base.join("tls").join(file);
        let writable = fs::File::options()
            .write(true)
            .open(file_at)
            .expect("it is ours");
        let size = writable.metadata().expect("it is open").len();
        writable.set_len(1 << 36).expect("a sparse file");
        assert_fails(base, line, &format!("{file}: it is longer than {limit}"));
        writable.set_len(size).expect("it is open");
    }
    for (mode, is_taken) in [(0o440, true), (0o640, true), (0o660, false), (0o404, false)] {
        let mode = fs::Permissions::from_mode(mode);
        fs::set_permissions(base.join("tls/node-1/key.pem"), mode).expect("it is ours");
        assert_eq!(Tls::open(&base.join("tls/node-1")).is_ok(), is_taken);
    }
}

#[test]
fn a_new_certificate_has_the_extensions_that_spiffe_requires() {
    use rustls::pki_types::pem::PemObject;
    let base = tempfile::tempdir().expect("a temporary folder");
    certificates(base.path());
    let path = base.path().join("tls/client-payments/cert.pem");
    let der = rustls::pki_types::CertificateDer::from_pem_file(path).expect("a certificate");
    let has = |part: &[u8]| der.windows(part.len()).any(|window| window == part);
    // Each pattern is the DER encoding of an object identifier, and of the bytes that follow it.
    let only_digital_signature = [0x55, 0x1d, 0x0f, 1, 1, 0xff, 4, 4, 3, 2, 7, 0x80];
    let basic_constraints = [0x55, 0x1d, 0x13, 1, 1, 0xff];
    let purpose = |last: u8| [0x2b, 6, 1, 5, 5, 7, 3, last];
    assert!(has(&only_digital_signature), "critical key usage");
    assert!(has(&basic_constraints));
    assert!(
        has(&purpose(1)) && has(&purpose(2)),
        "serverAuth and clientAuth"
    );
}
