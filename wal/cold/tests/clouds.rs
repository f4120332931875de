//! Tests the clients of Google Cloud Storage and Azure Blob Storage against a local mock.

use cold::kinds::Kind;
use cold::location::Location;
use cold::store::remote::Remote;
use cold::store::{Outcome, StoreError, Task};

use crate::folder::{Real, nothing_is_behind_the_end};
use crate::server::Server;

/// Opens a store with dummy credentials. The proxy keeps every request on this machine.
fn open(server: &Server, bucket: &str, more: &[(&str, &str)]) -> Real {
    let url = server.url();
    let location: Location = format!("{bucket}?endpoint={url}")
        .parse()
        .expect("an address");
    let variables = [
        ("GOOGLE_BEARER_TOKEN", "a-token"),
        ("GOOGLE_PROXY_URL", &url),
        ("GOOGLE_PROXY_EXCLUDES", "127.0.0.1"),
        ("AZURE_STORAGE_KEY", "c2VjcmV0"),
        ("AZURE_PROXY_URL", &url),
        ("AZURE_PROXY_EXCLUDES", "127.0.0.1"),
    ];
    let is_kept = |name: &str| more.iter().all(|(other, _)| *other != name);
    let variables = (variables.iter().filter(|(name, _)| is_kept(name))).chain(more);
    let variables = variables.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    Real::open_with(&location, variables.collect())
}

/// Checks conditional creation, ordered listings with a start, and deletion.
pub(crate) fn keeps_the_contract(real: &mut Real) {
    let names = ["v2/a-", "v2/a/b/c", "v2/a/z", "v2/a0", "v2/b"];
    for name in names.iter().rev().chain(&["v20"]) {
        assert_eq!(real.create(name, name), Ok(()));
    }
    assert_eq!(real.create("v2/b", "other"), Err(StoreError::Exists));
    assert_eq!(real.read("v2/b").as_deref(), Ok("v2/b"));
    assert_eq!(real.names("v2/", "").expect("a listing"), names);
    for (nth, after) in names.iter().enumerate() {
        let rest = real.names("v2/", after).expect("a listing");
        assert_eq!(rest, names[nth + 1..]);
    }
    assert_eq!((real.delete("v2/b"), real.delete("v2/b")), (Ok(()), Ok(())));
    assert_eq!(real.read("v2/b"), Err(StoreError::NotFound));
    assert_eq!(real.create("empty", ""), Ok(()));
    assert_eq!(real.read("empty").as_deref(), Ok(""));
}

#[test]
fn a_bucket_of_google_keeps_small_and_large_objects() {
    let server = Server::start();
    // Google's multipart uploads cannot be conditional, and its locks differ from S3's, so the
    // client must use neither.
    server.answers(|request| {
        let is_for_s3 = ["uploads", "object-lock"].map(|it| request.query.contains_key(it));
        let is_right = request.headers["authorization"] == "Bearer a-token";
        (is_for_s3.contains(&true) || !is_right).then_some((400, "InvalidArgument"))
    });
    let mut real = open(&server, "gs://bucket/eu/west", &[]);
    keeps_the_contract(&mut real);
    nothing_is_behind_the_end(&mut real);
    let segment = real.offload(1, 17 << 20);
    assert_eq!(real.fetch(segment).map(|file| file.len()), Ok(17 << 20));
    let name = segment.object();
    assert_eq!(
        real.perform(Task::LockOf { name }),
        Err(StoreError::Unsupported)
    );
    assert!(server.bucket().keys().contains(&"eu/west/v2/a/z"));
}

#[test]
fn old_versions_are_listed_read_and_deleted_and_current_ones_stay() {
    for (bucket, right) in [
        ("gs://bucket/x", "storage.objects.delete"),
        ("az://account/bucket/x", "Blob Data Owner"),
    ] {
        let server = Server::start();
        let mut real = open(&server, bucket, &[]);
        let remnants = |real: &mut Real, after: &str| {
            let after = after.to_owned();
            match real.perform(Task::ListRemnants { after }) {
                Ok(Outcome::Listed(all, false)) => {
                    Vec::from_iter(all.into_iter().map(|it| it.name))
                }
                other => panic!("{bucket}: {other:?}"),
            }
        };
        // These objects fill more than one page of the mock's listing.
        let names = (0..105).map(|nth| format!("{}{nth:03}", Kind::Segment.prefix(1)));
        let names = Vec::from_iter(names);
        assert!(remnants(&mut real, "").is_empty());
        for name in &names {
            assert_eq!(real.create(name, name), Ok(()));
        }
        assert!(remnants(&mut real, "").is_empty());
        server.bucket().has_locks = true;
        let deleted = [&names[0], &names[50], &names[104]];
        for name in deleted {
            assert_eq!(real.delete(name), Ok(()));
        }
        let old = deleted.map(|name| format!("{name}#Version"));
        assert_eq!(remnants(&mut real, ""), old);
        assert_eq!(remnants(&mut real, &old[1]), old[2..]);
        assert_eq!(real.read(&old[2]).as_ref(), Ok(deleted[2]));

        server.answers(|request| request.version().map(|_| (403, "AccessDenied")));
        let refusal = real.delete(&old[0]).expect_err("it lacks the right");
        assert!(refusal.to_string().contains(right), "{refusal}");
        server.answers(|_| None);
        for name in &old {
            assert_eq!(real.delete(name), Ok(()));
        }
        let left = |name: &String| server.bucket().versions_with(name.as_bytes());
        assert_eq!((deleted.map(left), left(&names[1])), ([0; 3], 1));
    }
}

#[test]
fn a_refusal_has_the_advice_for_its_service() {
    let (google, azure) = ("gs://bucket/x", "az://account/bucket/x");
    for (bucket, status, code, advice) in [
        (google, 403, "AccessDenied", "storage.objects.delete"),
        (google, 403, "RetentionPolicyNotMet", "retention policy"),
        (google, 404, "NoSuchBucket", "bucket's name"),
        (azure, 403, "AuthorizationFailure", "Blob Data Contributor"),
        (azure, 403, "AuthorizationFailure", "firewall"),
        (azure, 409, "BlobImmutableDueToPolicy", "retention policy"),
        (azure, 412, "LeaseIdMissing", "LeaseIdMissing"),
    ] {
        let server = Server::start();
        server.answers(move |_| Some((status, code)));
        let mut real = open(&server, bucket, &[]);
        match real.delete("a") {
            Err(StoreError::Denied(why)) => assert!(why.contains(advice), "{why}"),
            other => panic!("{code}: {other:?}"),
        }
        server.answers(|_| Some((503, "ServerBusy")));
        assert!(real.delete("a").is_err_and(|busy| busy.is_passing()));
    }
}

#[test]
fn an_immutable_blob_counts_as_existing() {
    let server = Server::start();
    server.answers(|_| Some((409, "BlobImmutableDueToPolicy")));
    let mut real = open(&server, "az://account/bucket/x", &[]);
    assert_eq!(real.create("a", "content"), Err(StoreError::Exists));
}

#[test]
fn no_variable_sends_objects_to_another_place_than_the_address() {
    for bucket in ["gs://bucket/x", "az://account/bucket/x"] {
        let (server, other) = (Server::start(), Server::start());
        let elsewhere = other.url();
        let variables = [
            ("GOOGLE_BASE_URL", &*elsewhere),
            ("GOOGLE_BUCKET", "other"),
            ("AZURE_STORAGE_ENDPOINT", &elsewhere),
            ("AZURE_CONTAINER_NAME", "other"),
        ];
        assert_eq!(open(&server, bucket, &variables).create("a", ""), Ok(()));
        assert!(server.bucket().keys().contains(&"x/a") && other.bucket().requests.is_empty());
    }
}

#[test]
fn a_connection_string_gives_the_credentials_even_beside_a_workload_identity() {
    for (secret, is_key) in [
        ("AccountName=account;AccountKey=c2VjcmV0cw==", true),
        ("sharedaccesssignature=sv=2026-04-06&sig=abc;", false),
    ] {
        let server = Server::start();
        server.answers(move |request| {
            let authorization = request.headers.get("authorization");
            let is_right = match is_key {
                true => authorization.is_some_and(|it| it.starts_with("SharedKey account:")),
                false => request.query.get("sig").is_some_and(|it| it == "abc"),
            };
            (!is_right).then_some((403, "AuthenticationFailed"))
        });
        let text = format!("DefaultEndpointsProtocol=https;{secret}");
        let variables = [
            ("AZURE_STORAGE_CONNECTION_STRING", &*text),
            ("AZURE_STORAGE_KEY", ""),
            ("AZURE_AUTHORITY_HOST", &server.url()),
            ("AZURE_TENANT_ID", "tenant"),
            ("AZURE_CLIENT_ID", "client"),
            ("AZURE_FEDERATED_TOKEN_FILE", "no-such-file"),
        ];
        let mut real = open(&server, "az://account/bucket/x", &variables);
        assert_eq!(real.create("a", ""), Ok(()), "{secret}");
    }
}

/// Opening a store sends no request.
#[test]
fn a_variable_that_cannot_be_used_is_named_and_not_quoted() {
    let (google, azure) = ("gs://bucket/x", "az://account/bucket/x");
    let (account, string) = ("GOOGLE_SERVICE_ACCOUNT", "AZURE_STORAGE_CONNECTION_STRING");
    for (bucket, name, value, flaw) in [
        (google, account, "secret@bank.example", "has a mail address"),
        (google, account, r#"{"key": "secret"}"#, "names no file"),
        (
            azure,
            string,
            "AccountName=b;AccountKey=secret",
            "another account",
        ),
        (
            azure,
            string,
            "EndpointSuffix=c.example;AccountKey=secret",
            "?endpoint=",
        ),
        (
            azure,
            string,
            "BlobEndpoint=https://secret.example",
            "?endpoint=",
        ),
        (azure, string, "UseDevelopmentStorage=true", "neither"),
    ] {
        let location: Location = bucket.parse().expect("an address");
        let variables = vec![(name.to_owned(), value.to_owned())];
        let opened = Real::over(false, |wake| {
            Remote::open_with(&location, None, wake, variables)
        });
        let error = opened.err().expect(value).to_string();
        assert!(
            error.contains(name) && error.contains(flaw) && !error.contains("secret"),
            "{error}"
        );
    }
}
