//! Tests the tokens of identity providers, with the settings in `docs/reference/tokens.md` and claims in each provider's form.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::http::client::Http;
use crate::processes::until;
use crate::shell::trouble;

const SETTINGS: &str = "[provider]\nissuer = 'https://login.example'\naudience = 'quorate'\n";
const NO_KEYS: &str = r#"{"keys": []}"#;

fn key(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).expect("it has 32 bytes")
}

fn key_set(seed: u8) -> String {
    let point = URL_SAFE_NO_PAD.encode(key(seed).public_key());
    json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "x": point }] }).to_string()
}

/// Signs the claims with the key of this seed, and returns the status and the body of a read with that token.
fn ask(cluster: &Cluster, seed: u8, claims: &Value) -> (u16, Value) {
    let mut claims = claims.clone();
    claims["exp"] = 4_000_000_000_u64.into();
    let parts = [json!({ "alg": "Ed25519" }), claims];
    let message = (parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))).join(".");
    let signature = URL_SAFE_NO_PAD.encode(key(seed).sign(message.as_bytes()));
    let headers = format!("Authorization: Bearer {message}.{signature}\r\n");
    Http::of(cluster, 0).request("GET /v1/accounts", &headers, "")
}

fn usual() -> Value {
    json!({ "iss": "https://login.example", "aud": "quorate", "sub": "shop", "scope": "quorate:client" })
}

fn write(cluster: &Cluster, name: &str, text: &str) {
    std::fs::write(cluster.path(name), text).expect("it is ours");
}

/// Returns the manual's settings for a provider, with a file in place of the address of its keys.
fn settings_of(provider: &str) -> String {
    let page = include_str!("../../../../docs/reference/tokens.md");
    let (_, rest) = (page.split_once(&format!("### {provider}\n"))).expect(provider);
    let (_, rest) = rest.split_once("```toml\n").expect(provider);
    let lines = rest.lines().take_while(|line| *line != "```");
    let lines = lines.map(|line| match line.starts_with("keys = ") {
        true => "keys = 'keys.json'",
        false => line,
    });
    Vec::from_iter(lines).join("\n")
}

/// Returns each provider with the claims of an access token, and the claim that gives the token its role.
fn real_claims() -> [(&'static str, Value, &'static str); 6] {
    let id = "00000000-1111-4222-8333-444444444444";
    let auth0 = json!({
        "iss": "https://bank.eu.auth0.com/", "sub": "auth0|0123456789abcdef01234567",
        "aud": ["https://ledger.bank.example", "https://bank.eu.auth0.com/userinfo"],
        "scope": "openid", "permissions": ["quorate:client"],
    });
    let cognito = json!({
        "iss": "https://cognito-idp.eu-west-1.amazonaws.com/POOL", "sub": "0123456789abcdefghijklmnop",
        "client_id": "0123456789abcdefghijklmnop", "token_use": "access", "scope": "ledger/read ledger/client",
    });
    let entra = json!({
        "iss": "https://login.microsoftonline.com/TENANT/v2.0", "aud": "APPLICATION", "ver": "2.0", "oid": id,
        "sub": "AAAAAAAAAAAAAAAAAAAAA0123456789abcdefABCDEF", "roles": ["quorate:client"], "nbf": 1_700_000_000,
    });
    let keycloak = json!({
        "iss": "https://login.example/realms/bank", "aud": ["quorate", "account"], "typ": "Bearer",
        "sub": format!("f:{id}:17"), "realm_access": { "roles": ["offline_access", "quorate:client"] },
    });
    let kubernetes = json!({
        "iss": "https://kubernetes.default.svc.cluster.local", "aud": ["quorate"],
        "sub": "system:serviceaccount:shop:payer", "kubernetes.io": { "namespace": "shop" },
    });
    let okta = json!({
        "iss": "https://bank.okta.com/oauth2/default", "aud": "api://default", "ver": 1,
        "sub": "ann@bank.example", "cid": "0oa0123456789abcdefg", "scp": ["openid", "quorate:client"],
    });
    [
        ("Auth0", auth0, "permissions"),
        ("Amazon Cognito", cognito, "scope"),
        ("Microsoft Entra", entra, "roles"),
        ("Keycloak", keycloak, "realm_access"),
        ("Kubernetes", kubernetes, "sub"),
        ("Okta", okta, "scp"),
    ]
}

#[test]
fn the_manuals_settings_accept_each_providers_tokens_and_forbid_those_without_a_role() {
    let mut cluster = Cluster::of(1).with_http().formatted();
    write(&cluster, "keys.json", &key_set(1));
    write(&cluster, "tokens.toml", &settings_of("Auth0"));
    cluster.start(0, "--http-tokens tokens.toml");
    for (provider, claims, role_claim) in real_claims() {
        write(&cluster, "tokens.toml", &settings_of(provider));
        until(provider, || ask(&cluster, 1, &claims).0 == 200);
        let mut roleless = claims.clone();
        roleless[role_claim] = "ledger/read".into();
        assert_eq!(ask(&cluster, 1, &roleless).0, 403, "{provider}");
        assert_eq!(ask(&cluster, 2, &claims).0, 401, "{provider}");
    }
}

#[test]
fn a_subject_can_be_refused_and_an_empty_file_of_keys_is_reported() {
    let mut cluster = Cluster::of(1).with_http().formatted();
    let refused = "refused = ['client/ann@bank.example', 'client/a:b']";
    let listed = "holders = { 'a:b' = 'auditor/books' }";
    let settings = format!("{refused}\n{SETTINGS}keys = 'keys.json'\n{listed}");
    write(&cluster, "keys.json", &key_set(1));
    write(&cluster, "tokens.toml", &settings);
    cluster.start(0, "--http-tokens tokens.toml");
    until("a token is accepted", || {
        ask(&cluster, 1, &usual()).0 == 200
    });
    for (subject, status, detail) in [
        ("ann@bank.example", 401, "client/ann_bank.examp--"),
        ("ann_bank.example", 200, ""),
        ("a:b", 401, "auditor/books"),
    ] {
        let mut claims = usual();
        claims["sub"] = subject.into();
        let reply = ask(&cluster, 1, &claims);
        assert!(
            reply.0 == status && reply.1.to_string().contains(detail),
            "{reply:?}"
        );
    }
    write(&cluster, "keys.json", NO_KEYS);
    let status = (cluster.remote())
        .status_when(|status| trouble(status, "api_credentials", "has no key").is_some());
    assert_eq!(status["healthy"], false);
    assert_eq!(ask(&cluster, 1, &usual()).0, 401);
}

/// The answer of a mock provider, and how often it was requested.
struct Answer {
    /// The status and further headers.
    head: &'static str,
    body: String,
    count: usize,
}

/// Starts a provider that runs until the test's process ends, and returns the address of its keys.
fn provide(answer: Arc<Mutex<Answer>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = listener.local_addr().expect("it is bound");
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
            lines.any(|line| line.is_empty());
            let mut answer = answer.lock().expect("no thread has panicked");
            answer.count += 1;
            let Answer { head, body, .. } = &*answer;
            let length = body.len();
            _ = write!(
                stream,
                "HTTP/1.1 {head}\r\ncontent-length: {length}\r\n\r\n{body}"
            );
        }
    });
    format!("http://{address}/keys")
}

#[test]
fn a_node_keeps_its_keys_while_the_provider_has_none_or_asks_for_a_pause() {
    let new = |head, body: &str| Answer {
        head,
        body: body.to_owned(),
        count: 0,
    };
    let answer = Arc::new(Mutex::new(new("200 OK", &key_set(1))));
    let mut cluster = Cluster::of(1).with_http().formatted();
    let keys = provide(Arc::clone(&answer));
    write(
        &cluster,
        "tokens.toml",
        &format!("{SETTINGS}keys = '{keys}'"),
    );
    cluster.start(0, "--http-tokens tokens.toml");
    until("a token is accepted", || {
        ask(&cluster, 1, &usual()).0 == 200
    });
    for (next, cause) in [
        (new("200 OK", NO_KEYS), "no public key"),
        (new("429 Too Many Requests\r\nretry-after: 300", ""), "429"),
    ] {
        *answer.lock().expect("no thread has panicked") = next;
        // A token with an unknown key makes the node fetch the provider's keys.
        assert_eq!(ask(&cluster, 2, &usual()).0, 503);
        (cluster.remote())
            .status_when(|status| trouble(status, "api_credentials", cause).is_some());
        assert_eq!(ask(&cluster, 1, &usual()).0, 200);
    }
    assert_eq!(ask(&cluster, 2, &usual()).0, 503);
    assert_eq!(answer.lock().expect("no thread has panicked").count, 1);
}
