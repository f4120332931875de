//! Tests the cluster's own bearer tokens. `providers.rs` tests those of identity providers.

mod providers;

use serde_json::json;

use super::client::{Http, JSON, dial};
use super::roles::{connect, connect_to};
use super::{open_accounts, transfer};
use crate::cluster::Cluster;
use crate::processes::{CLUSTER, until};
use crate::shell::trouble;

const REQUESTS: [&str; 3] = [
    "POST /v1/transfers",
    "GET /v1/changes",
    "GET /v1/groups/0/limits",
];

fn with_certificates() -> Cluster {
    let cluster = Cluster::of(1).groups(2).with_http().formatted();
    cluster.local().text(&format!(
        "cert new --domain bank.example --cluster {CLUSTER} --node-count 1"
    ));
    cluster.local().text("cert add client old");
    cluster
}

/// Makes a token, and returns the headers of a request with it.
fn headers_of(cluster: &Cluster, holder: &str) -> String {
    let token = cluster.local().text(&format!("cert token add {holder}"));
    format!("{JSON}Authorization: Bearer {}\r\n", token.trim())
}

#[test]
fn a_token_has_its_roles_rights_beside_certificates_until_it_is_revoked() {
    let mut cluster = with_certificates();

    let [shop, auditor, operator] = ["client shop", "auditor books", "operator admin"]
        .map(|holder| headers_of(&cluster, holder));
    cluster.start(0, "--tls tls/node-1 --http-tokens tokens.toml");
    let (tls, api) = (cluster.path("tls"), cluster.ports[0].http);
    let (mut certified, mut http) = (
        connect(api, &tls, Some("client-old")),
        connect(api, &tls, None),
    );
    let mut status_of = |line: &str, headers: &str, body: &str| {
        let (status, _) = http.request(line, headers, body);
        if status == 401 {
            assert!(http.line().is_err(), "the connection is closed");
            http = connect(api, &tls, None);
        }
        status
    };
    open_accounts(&mut certified);
    let payment = json!([transfer(10, 1, 2, 50, 1)]).to_string();
    // A proxy sends the requests of many holders over one connection.
    for (headers, expected) in [
        (&*shop, [200; 3]),
        (JSON, [401; 3]),
        (&auditor, [403, 200, 200]),
        (&operator, [403, 403, 200]),
        (&shop.replace("quorate_", "quorate_0"), [401; 3]),
        (&shop.repeat(2), [401; 3]),
    ] {
        assert_eq!(
            REQUESTS.map(|line| status_of(line, headers, &payment)),
            expected,
            "{headers}"
        );
    }
    // The rights of a proxy's certificate do not extend to the requests that it forwards.
    for (headers, expected) in [(&*shop, 200), (JSON, 401)] {
        let headers = format!("{headers}X-Forwarded-For: 192.0.2.1\r\n");
        let mut proxy = connect(api, &tls, Some("client-old"));
        assert_eq!(proxy.request("GET /v1/accounts", &headers, "").0, expected);
    }
    assert_eq!(
        certified
            .request("POST /v1/transfers", &auditor, &payment)
            .0,
        403
    );
    for line in ["POST /test/reset", "POST /test/clock?by=1d"] {
        assert_eq!(status_of(line, &shop, ""), 404);
    }

    let mut events = connect(api, &tls, None);
    assert_eq!(
        events
            .request(
                "GET /v1/changes",
                &format!("{shop}Accept: text/event-stream\r\n"),
                ""
            )
            .0,
        200
    );
    cluster.local().text("cert token revoke client/shop");
    while events.line().expect("the stream says why it ends") != "event: problem" {}
    assert_eq!(
        [shop, auditor].map(|headers| status_of("GET /v1/accounts/1", &headers, "")),
        [401, 200]
    );
}

#[test]
fn strangers_keep_nobody_out_and_a_broken_file_admits_nobody() {
    let mut cluster = Cluster::of(1).with_http().formatted();
    let shop = headers_of(&cluster, "client shop");
    cluster.start(0, "--http-tokens tokens.toml --http-behind-proxy");
    let read = |http: &mut Http| {
        http.request(
            "GET /v1/accounts",
            &format!("{shop}Host: bank.example\r\n"),
            "",
        )
        .0
    };
    let (mut admitted, mut stranger) = (Http::of(&cluster, 0), Http::of(&cluster, 0));
    assert_eq!(
        (
            read(&mut admitted),
            stranger.request("GET /openapi.json", "", "").0
        ),
        (200, 200)
    );
    let _silent = Vec::from_iter((0..270).map(|_| dial(cluster.ports[0].http)));
    assert_eq!(
        stranger.line().map_err(|error| error.kind()),
        Err(std::io::ErrorKind::UnexpectedEof)
    );
    assert_eq!(
        [read(&mut admitted), read(&mut Http::of(&cluster, 0))],
        [200; 2]
    );

    let listed = std::fs::read_to_string(cluster.path("tokens.toml")).expect("it is ours");
    let refusing = format!("refused = ['client/shop']\n{listed}");
    for (text, is_broken, status) in [("\n[[token]", true, 503), (&refusing, false, 401)] {
        std::fs::write(cluster.path("tokens.toml"), text).expect("it is ours");
        cluster.remote().status_when(|status| {
            trouble(status, "api_credentials", "tokens.toml: line 2").is_some() == is_broken
        });
        until("the file is in force", || {
            read(&mut Http::of(&cluster, 0)) == status
        });
    }
    cluster.kill(0);
    cluster.start(0, "").says("with --http-tokens before");
}

#[test]
fn revoking_a_holder_revokes_its_tokens_and_no_older_file_brings_them_back() {
    let mut cluster = with_certificates();
    let [old, shop] = ["client old", "client shop"].map(|holder| headers_of(&cluster, holder));
    let earlier = std::fs::read(cluster.path("tokens.toml")).expect("it is ours");
    let statuses = |cluster: &Cluster| {
        [&old, &shop].map(|headers| {
            Http::of(cluster, 0)
                .request("GET /v1/accounts", headers, "")
                .0
        })
    };
    cluster.start(0, "--http-tokens tokens.toml");
    assert_eq!(statuses(&cluster), [200, 200]);
    let revoked = cluster.local().json("cert revoke tls/client-old");
    assert_eq!(revoked["revoked_tokens"], 1);
    let remembered = cluster.folder_of(0).join("revoked-tokens");
    until("the node has read the file", || remembered.exists());
    assert_eq!(statuses(&cluster), [401, 200]);

    let mut log = cluster.log(0);
    std::fs::write(cluster.path("tokens.toml"), earlier).expect("it is ours");
    log.says("which lists 2 tokens");
    assert_eq!(statuses(&cluster), [401, 200]);
    cluster.start_all("--http-tokens tokens.toml");
    assert_eq!(statuses(&cluster), [401, 200]);
}

#[test]
fn without_tokens_a_proxy_is_served_only_if_the_operator_has_said_so() {
    let mut cluster = Cluster::of(1).with_http().formatted();
    for (flags, expected) in [
        ("", 403),
        ("--trust-network", 403),
        ("--http-behind-proxy", 200),
    ] {
        cluster.start_all(flags);
        let status = |headers| {
            Http::of(&cluster, 0)
                .request("GET /v1/accounts", headers, "")
                .0
        };
        let all = ["", "X-Forwarded-For: 192.0.2.1\r\n", "Via: 1.1 proxy\r\n"];
        assert_eq!(all.map(status), [200, expected, expected], "{flags}");
    }
}

#[test]
fn a_renewed_server_certificate_is_served_and_nothing_else_opens_the_port() {
    let mut cluster = Cluster::of(1).with_http().formatted();
    let (shop, shell) = (headers_of(&cluster, "client shop"), cluster.local());
    let start = format!(
        "start --data-dir {} --http 0.0.0.0:1",
        cluster.folder_of(0).display()
    );
    shell.ends(&format!("{start} --http-tokens tokens.toml"), 2, &["E1102"]);
    for flags in ["--http-behind-proxy", "--http-tls web"] {
        shell.ends(&format!("{start} {flags}"), 2, &["--http-tokens"]);
    }
    shell.ends("demo --test --http 0.0.0.0:1", 2, &["E1102"]);
    shell.ends("demo --test --data-dir .", 2, &["--data-dir"]);

    for name in ["first", "second"] {
        shell.text(&format!(
            "cert new --domain {name}.example --cluster 1 --node-count 1 --out {name}"
        ));
    }
    let link = cluster.path("web");
    std::os::unix::fs::symlink("first/node-1", &link).expect("it is new");
    cluster.start(0, "--http-tokens tokens.toml --http-tls web");
    let is_served_by = |name| {
        let mut http = connect_to(
            "localhost",
            cluster.ports[0].http,
            &cluster.path(name),
            None,
        );
        http.send("GET /v1/accounts", &shop, "")
            .and_then(|()| http.receive())
            .is_ok_and(|reply| reply.0 == 200)
    };
    assert!(is_served_by("first") && !is_served_by("second"));
    std::fs::remove_file(&link)
        .and_then(|()| std::os::unix::fs::symlink("second/node-1", &link))
        .expect("it is ours");
    until("the new certificate is served", || is_served_by("second"));

    let (key, mut expired) = (
        rcgen::KeyPair::generate().expect("a key"),
        rcgen::CertificateParams::default(),
    );
    expired.not_after = rcgen::date_time_ymd(2001, 1, 1);
    for (name, text) in [
        (
            "cert.pem",
            expired.self_signed(&key).expect("it is valid").pem(),
        ),
        ("key.pem", key.serialize_pem()),
    ] {
        std::fs::write(link.join(name), text).expect("it is ours");
    }
    cluster
        .remote()
        .status_when(|status| trouble(status, "api_credentials", "until 2001").is_some());
    assert!(is_served_by("second"));
}
