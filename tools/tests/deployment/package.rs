//! Tests that the Debian package is secure by default, and that the manual's two commands set up TLS on three machines.
//!
//! Each machine is a folder. `.ci/packages` tests the same with a real installation and its users.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use crate::ports::free_address;
use crate::processes::outcome;
use crate::shell::Shell;

/// Stands in for the programs that need root or another machine.
const STUBS: &str = r#"set -e
getent() { :; }
chown() { :; }
runuser() { shift 3; "$@"; }
ssh() { local etc="$PWD/${1#root@}/etc/quorate"; shift; "${@//\/etc\/quorate/$etc}"; }
quorate() { "$QUORATE" "$@"; }
"#;

fn run(base: &Path, script: &str) {
    let mut bash = Command::new("bash");
    bash.args(["-c", &format!("{STUBS}{script}")])
        .env("QUORATE", env!("CARGO_BIN_EXE_quorate"))
        .current_dir(base);
    let (code, printed) = outcome(&mut bash);
    assert_eq!(code, Some(0), "{script}\n{printed}");
}

/// Unpacks the files that the package's installation script needs, and runs that script. Then it rewrites the paths in
/// the settings to point into the machine's folder.
fn install(base: &Path, machine: &str) {
    let postinst = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/debian/postinst");
    let script = format!(
        r#"export DPKG_ROOT="$PWD/{machine}"
        mkdir -p {machine}/etc/quorate {machine}/usr/share/quorate
        quorate config default >{machine}/usr/share/quorate/node.toml
        (source '{postinst}' configure)
        sed -i "s|\"/etc/quorate|\"$DPKG_ROOT/etc/quorate|" {machine}/etc/quorate/node.toml"#
    );
    run(base, &script);
}

#[test]
fn three_packaged_nodes_serve_only_with_tls_after_the_manuals_two_commands() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let (base, addresses) = (base.path(), [1; 3].map(free_address));
    let shell = Shell::new(base);
    let nodes = format!("1={},2={},3={}", addresses[0], addresses[1], addresses[2]);
    let settings =
        |n| format!("--config db{n}/etc/quorate/node.toml --data-dir db{n}/var/lib/quorate");
    for n in 1..=3 {
        install(base, &format!("db{n}"));
        shell.text(&format!(
            "format --data-dir db{n}/var/lib/quorate --cluster 7 --node {n} --nodes {nodes} --segment 4MiB"
        ));
    }
    for name in ["node.toml", "environment", "tls"] {
        let about = fs::metadata(base.join("db1/etc/quorate").join(name));
        assert_eq!(about.expect("it is made").mode() & 0o007, 0, "{name}");
    }
    let (code, printed) = shell.run(&format!("start {}", settings(1)));
    assert_ne!(code, Some(0));
    assert_contains!(printed, "E4010", "quorate cert new");

    let manual = include_str!("../../../docs/operating.md");
    let block = manual
        .split("```")
        .find(|block| block.contains("ssh root@"));
    let commands = Vec::from_iter(block.expect("it has the block").lines().skip(1));
    assert_eq!(commands.len(), 2);
    run(base, &commands.join("\n"));

    let _nodes = [1, 2, 3].map(|n| shell.spawn(&format!("start {}", settings(n))));
    let cluster = format!("--cluster 7 --addresses {}", addresses[0]);
    shell
        .with(&format!("{cluster} --tls tls/operator-admin"))
        .await_health();
    shell.with(&cluster).ends("status", 1, &["E4011"]);
}
