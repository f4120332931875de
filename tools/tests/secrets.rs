//! Tests that no output, log line or reply of a process contains a private key.

use std::fs::File;
use std::path::Path;
use std::process::Stdio;

use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;

use crate::processes::{CLUSTER, client, create_accounts, layout_of, quorate, signal, until};

/// Returns the texts that would reveal a key: the lines of its PEM file, and its secret bytes in
/// hexadecimal and as a list of numbers.
fn secrets(path: &Path) -> Vec<String> {
    let pem = std::fs::read_to_string(path).expect("a key");
    let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).expect("a key");
    let der = key.secret_der();
    // In DER, the secret is an octet string (tag 4) of 32 bytes.
    let at = der.windows(2).position(|pair| pair == [4, 32]);
    let secret = &der[at.expect("a key of P-256") + 2..][..32];
    let hex: String = secret.iter().map(|byte| format!("{byte:02x}")).collect();
    let list = format!("{secret:?}");
    let lines = pem.lines().filter(|line| !line.starts_with("---"));
    let mut found: Vec<String> = lines.map(str::to_owned).collect();
    found.extend([
        hex.to_uppercase(),
        hex,
        list.trim_matches(['[', ']']).to_owned(),
    ]);
    found
}

/// Runs a command and returns all its output.
fn said(base: &Path, arguments: &[&str]) -> String {
    let mut command = quorate(arguments);
    command.current_dir(base).stdout(Stdio::piped());
    let output = command.stderr(Stdio::piped()).output();
    let output = output.expect("the binary runs");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[test]
fn no_key_shows_in_logs_answers_and_errors() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let base = base.path();
    let cluster = CLUSTER.to_string();
    let new = ["cert", "new", "--domain", "bank.example", "--cluster"];
    let new = [&new[..], &[&cluster, "--nodes", "3"]].concat();
    let mut all = said(base, &new);
    all += &said(base, &["cert", "add", "client", "payments"]);
    let holders = [
        "node-1",
        "node-2",
        "node-3",
        "client-payments",
        "operator-admin",
    ];
    let keys = || holders.map(|holder| secrets(&base.join("tls").join(holder).join("key.pem")));
    let before = keys();
    let (layout, folders) = layout_of(base, 1);
    let log = base.join("log");
    let start = |(at, folder): (usize, &String)| {
        let mut command = quorate(&["start", "--data-dir", folder, "--io", "threads"]);
        let log = File::options().append(true).create(true).open(&log);
        command
            .args(["--reserve-transfers", "0", "--log", "trace", "--tls"])
            .arg(base.join(format!("tls/node-{}", at + 1)))
            .stderr(log.expect("a log"));
        command.spawn().expect("the binary runs")
    };
    let nodes: Vec<_> = folders.iter().enumerate().map(start).collect();
    let tls = engine::tls::Tls::open(&base.join("tls/client-payments")).expect("good files");
    all += &format!("{tls:?}");
    let mut payments = client(&layout, 1).with_tls(tls);
    create_accounts(&mut payments);

    let address = layout.nodes[0].address.to_string();
    let status = ["status", "--output", "json", "--cluster", &cluster];
    let status = [&status[..], &["--addresses", &address, "--tls"]].concat();
    all += &said(base, &[&status[..], &["tls/operator-admin"]].concat());
    all += &said(base, &[&status[..], &["tls/client-payments"]].concat());
    all += &said(base, &["cert", "renew", "tls/node-1"]);
    all += &said(base, &["cert", "revoke", "tls/client-payments"]);
    all += &said(base, &["cert", "list"]);
    // A key file in place of a certificate is refused, and not printed.
    let key = base.join("tls/client-payments/key.pem");
    std::fs::copy(&key, base.join("tls/node-2/cert.pem")).expect("it is ours");
    all += &said(base, &["cert", "renew", "tls/node-2"]);
    let logged = || std::fs::read_to_string(&log).expect("a log");
    until("the nodes have seen the files", || {
        logged().contains("the old ones stay in force")
    });
    for mut node in nodes {
        signal(node.id(), "-TERM");
        node.wait().expect("it ends");
    }
    all += &logged();

    assert!(
        all.contains("node/1, serial number"),
        "it says who it is: {all}"
    );
    for secret in before.iter().chain(&keys()).flatten() {
        assert!(!all.contains(secret), "a key shows: {secret}");
    }
}
