//! Tests the clients of Google Cloud Storage and Azure Blob Storage against a local mock.

use cold::location::Location;
use cold::store::{StoreError, Task};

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
    let variables = variables.iter().chain(more);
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
fn a_refusal_has_the_advice_for_its_service() {
    let (google, azure) = ("gs://bucket/x", "az://account/bucket/x");
    for (bucket, status, code, advice) in [
        (google, 403, "AccessDenied", "storage.objects.delete"),
        (google, 403, "RetentionPolicyNotMet", "retention policy"),
        (google, 404, "NoSuchBucket", "bucket's name"),
        (azure, 403, "AuthorizationFailure", "Blob Data Contributor"),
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
