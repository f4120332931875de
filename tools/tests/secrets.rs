//! Tests that no output, log line or reply of a process contains a private key.

use std::path::Path;

use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;

use crate::cluster::Cluster;
use crate::processes::{CLUSTER, create_accounts};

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

#[test]
fn no_key_shows_in_logs_answers_and_errors() {
    let mut cluster = Cluster::of(3).formatted();
    let shell = cluster.local();
    let (base, printed) = (&shell.base, |line: &str| shell.run(line).1);
    let mut all = printed(&format!(
        "cert new --domain bank.example --cluster {CLUSTER} --node-count 3"
    ));
    all += &printed("cert add client payments");
    let holders = [
        "node-1",
        "node-2",
        "node-3",
        "client-payments",
        "operator-admin",
    ];
    let keys = || holders.map(|holder| secrets(&base.join("tls").join(holder).join("key.pem")));
    let before = keys();
    cluster.start_all("--log trace --tls tls/node-#");
    let tls = engine::tls::Tls::open(&base.join("tls/client-payments")).expect("good files");
    all += &format!("{tls:?}");
    let mut payments = cluster.client(1).with_tls(tls);
    create_accounts(&mut payments);

    let status = format!(
        "status --output json --cluster {CLUSTER} --addresses {}",
        cluster.address(0)
    );
    all += &printed(&format!("{status} --tls tls/operator-admin"));
    all += &printed(&format!("{status} --tls tls/client-payments"));
    all += &printed("cert renew tls/node-1");
    all += &printed("cert revoke tls/client-payments");
    all += &printed("cert list");
    // A key file in place of a certificate is refused, and not printed.
    let key = base.join("tls/client-payments/key.pem");
    std::fs::copy(&key, base.join("tls/node-2/cert.pem")).expect("it is ours");
    all += &printed("cert renew tls/node-2");
    cluster.log(1).says("the old ones stay in force");
    cluster.stop(&[0, 1, 2]);
    all.extend((0..3).map(|node| cluster.log(node).text()));

    assert!(
        all.contains("node/1, serial number"),
        "it says who it is: {all}"
    );
    for secret in before.iter().chain(&keys()).flatten() {
        assert!(!all.contains(secret), "a key shows: {secret}");
    }
}
