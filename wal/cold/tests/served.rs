//! Tests the S3 client against a local server, with unusual prefixes, permanent errors, missing
//! permissions and missing features.

use cold::jobs::JobError;
use cold::jobs::publish::Change;
use cold::location::Location;
use cold::name::Segment;
use cold::store::{Outcome, StoreError, Task};
use cold::tier::Finished;

use crate::driving::{GROUP, file};
use crate::folder::{Real, nothing_is_behind_the_end};
use crate::server::{Request, SILENCE, Server};

pub(crate) fn open(server: &Server, prefix: &str) -> Real {
    Real::open_with(&server.location(prefix), server.variables())
}

fn refusal<T: std::fmt::Debug>(result: Result<T, JobError>) -> String {
    match result {
        Err(JobError::Store(StoreError::Denied(why))) => why,
        other => panic!("it is refused: {other:?}"),
    }
}

/// The encoding of prefixes in keys must not change, so that existing stores stay readable.
#[test]
fn every_prefix_is_listed_read_and_swept_where_it_always_was() {
    for (prefix, keys) in [
        ("", "v1/"),
        ("eu/west", "eu/west/v1/"),
        ("~quorate", "%7Equorate/v1/"),
        ("a%20b", "a%2520b/v1/"),
        ("a b", "a%2520b/v1/"),
        ("x//y/", "x/y/v1/"),
        ("bücher", "b%25C3%25BCcher/v1/"),
        ("a+b=c&d'e", "a+b=c&d"),
    ] {
        let server = Server::start();
        let mut real = open(&server, prefix);
        let segments: Vec<Segment> = (0..5).map(|nth| real.offload(nth, 300)).collect();
        assert!(
            server
                .bucket()
                .keys()
                .iter()
                .any(|key| key.starts_with(keys)),
            "{prefix}: {:?}",
            server.bucket().keys()
        );
        let id = real.tier.groups().expect("idle");
        match real.finish(id) {
            Ok(Finished::Groups(groups)) => assert_eq!(groups, [GROUP], "{prefix}"),
            other => panic!("{prefix}: {other:?}"),
        }
        let id = real.tier.inventory(GROUP).expect("idle");
        match real.finish(id) {
            Ok(Finished::Inventory(all)) => {
                let names: Vec<&str> = all.iter().map(|one| one.name.as_str()).collect();
                assert_eq!(names.len(), 10, "{prefix}");
                assert!(names.contains(&segments[4].object().as_str()), "{names:?}");
            }
            other => panic!("{prefix}: {other:?}"),
        }
        let swept = real.delete_upto(20);
        assert_eq!((swept.named, swept.deleted), (3, 2), "{prefix}");
        assert_eq!(real.fetch(segments[4]).as_ref(), Ok(&*file(4, 300).1));
        nothing_is_behind_the_end(&mut real);
    }
}

#[test]
fn a_final_answer_is_told_at_once() {
    for (status, code) in [
        (301, "Moved Permanently"),
        (400, "InvalidRequest"),
        (403, "AccessDenied"),
        (403, "RequestTimeTooSkewed"),
        (404, "NoSuchBucket"),
        (405, "MethodNotAllowed"),
        (501, "NotImplemented"),
    ] {
        let server = Server::start();
        server.answers(move |request| (request.method == "PUT").then_some((status, code)));
        let why = refusal(open(&server, "x").upload(1, 100));
        assert!(why.contains(code) && why.contains("creating v1/"), "{why}");
        let requests = server.bucket().requests.len();
        assert!(requests <= 2, "{status} {code} is asked {requests} times");
    }
}

/// Returns a rule that fails the first `times` matching requests with this status and code.
fn at_first(
    times: usize,
    status: u16,
    code: &'static str,
    is_meant: fn(&Request) -> bool,
) -> impl FnMut(&Request) -> Option<(u16, &'static str)> {
    let mut left = times;
    move |request| {
        let strikes = left > 0 && is_meant(request);
        left -= usize::from(strikes);
        strikes.then_some((status, code))
    }
}

#[test]
fn an_answer_that_passes_is_asked_again() {
    for (status, code) in [
        (409, "ConditionalRequestConflict"),
        (503, "SlowDown"),
        (500, "InternalError"),
        (400, "RequestTimeout"),
    ] {
        let server = Server::start();
        server.answers(at_first(3, status, code, |request| {
            request.method == "PUT" && request.key.contains("/manifest/")
        }));
        let mut real = open(&server, "x");
        let segment = real.offload(1, 100);
        assert!(real.fetch(segment).is_ok(), "{status} {code}");
        assert_eq!(real.tier.counts().repeated, 3, "{status} {code}");
    }
}

#[test]
fn without_the_right_to_list_it_is_said_what_is_missing() {
    let server = Server::start();
    server.bucket().may_list = false;
    let mut real = open(&server, "x");
    let why = refusal(real.publish(Change::Read));
    assert!(why.contains("s3:ListBucket"), "{why}");
    let groups = real.tier.groups().expect("idle");
    let why = refusal(real.finish(groups));
    assert!(
        why.contains("s3:ListBucket") && why.contains("listing"),
        "{why}"
    );
    assert_eq!(server.bucket().requests.len(), 2, "nothing is repeated");
}

/// Checks that small and large files are stored even though the server rejects every request for which `refuses`
/// returns true.
fn stores_all_the_same(refuses: fn(&Request) -> bool, status: u16, code: &'static str) {
    let server = Server::start();
    server.answers(move |request| refuses(request).then_some((status, code)));
    let mut real = open(&server, "x");
    for (nth, bytes) in [(1, 1_000), (2, 17 << 20)] {
        let segment = real.offload(nth, bytes);
        assert_eq!(
            real.fetch(segment).map(|file| file.len()),
            Ok(bytes),
            "{code}"
        );
    }
}

fn has_checksum(request: &Request) -> bool {
    let mut names = request.headers.keys();
    names.any(|name| name.starts_with("x-amz-checksum"))
}

#[test]
fn a_server_without_checksums_takes_files() {
    stores_all_the_same(has_checksum, 501, "NotImplemented");
    stores_all_the_same(has_checksum, 400, "InvalidArgument");
}

#[test]
fn a_server_without_checksums_in_uploads_or_without_uploads_in_parts_takes_files() {
    let names_algorithm =
        |request: &Request| request.headers.contains_key("x-amz-checksum-algorithm");
    stores_all_the_same(names_algorithm, 501, "NotImplemented");
    let begins = |request: &Request| request.query.contains_key("uploads");
    stores_all_the_same(begins, 501, "NotImplemented");
}

/// A bucket that locks every new object requires checksums, so an unrelated refusal must not
/// disable them.
#[test]
fn one_refusal_takes_no_checksum_from_a_bucket_that_wants_them() {
    for code in ["ExpiredToken", "AuthorizationHeaderMalformed"] {
        let server = Server::start();
        let mut first = at_first(1, 400, code, |_| true);
        server.answers(move |request| {
            let is_bare = request.method == "PUT" && !has_checksum(request);
            first(request).or(is_bare.then_some((400, "InvalidRequest")))
        });
        let mut real = open(&server, "x");
        refusal(real.upload(1, 100));
        let segment = real.offload(1, 100);
        assert!(real.fetch(segment).is_ok(), "{code}");
    }
}

/// The server deletes single objects only, and refuses to delete one of them.
#[test]
fn what_may_not_be_deleted_keeps_no_other_object() {
    for (status, code) in [
        (403, "AccessDenied"),
        (400, "InvalidRequest"),
        (405, "MethodNotAllowed"),
    ] {
        let server = Server::start();
        let kept = file(1, 300).0.object();
        let mut real = open(&server, "x");
        for nth in 0..6 {
            real.offload(nth, 300);
        }
        server.answers(move |request| {
            let is_kept = request.method == "DELETE" && request.key.ends_with(&kept);
            is_kept.then_some((status, code))
        });
        let swept = real.delete_upto(50);
        assert_eq!(
            (swept.deleted, swept.locked, swept.named),
            (4, 1, 1),
            "{code}"
        );
    }
}

#[test]
fn variables_of_the_client_have_their_effect_and_the_address_comes_first() {
    let (server, other) = (Server::start(), Server::start());
    server.answers(|request| {
        let is_right = request.headers["user-agent"] == "a bank"
            && !request.headers.contains_key("x-amz-security-token");
        (!is_right).then_some((400, "InvalidRequest"))
    });
    let with = |more: &[(&str, &str)]| {
        let more = more.iter().copied().chain([
            ("AWS_USER_AGENT", "a bank"),
            // An empty variable counts as unset.
            ("AWS_SESSION_TOKEN", ""),
        ]);
        let mut variables = server.variables();
        variables.extend(more.map(|(name, value)| (name.to_owned(), value.to_owned())));
        variables
    };
    let elsewhere = other.url();
    let mut real = Real::open_with(
        &server.location("x"),
        with(&[("AWS_ENDPOINT_URL_S3", &elsewhere)]),
    );
    real.offload(1, 100);
    assert_eq!(other.bucket().requests.len(), 0);
    let bare: Location = "s3://bucket/x".parse().expect("an address");
    let url = server.url();
    let named = with(&[("AWS_ENDPOINT_URL", &url), ("AWS_ALLOW_HTTP", "true")]);
    let mut real = Real::open_with(&bare, named);
    assert!(real.fetch(file(1, 100).0).is_ok());
}

/// A 404 from the agent that provides the credentials of the node's IAM role must not be mistaken for a
/// missing object.
#[test]
fn a_role_that_is_not_there_is_no_missing_object_and_a_busy_agent_is_no_refusal() {
    let server = Server::start();
    let folder = tempfile::tempdir().expect("a folder");
    let token = folder.path().join("token");
    std::fs::write(&token, "a word of the agent").expect("room for a file");
    let variables = [
        (
            "AWS_CONTAINER_CREDENTIALS_FULL_URI",
            server.url() + "/bucket/role",
        ),
        (
            "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
            token.display().to_string(),
        ),
        // These settings ensure that the client contacts no other host.
        ("AWS_METADATA_ENDPOINT", server.url()),
        ("AWS_PROXY_URL", server.url()),
        ("AWS_PROXY_EXCLUDES", "127.0.0.1".to_owned()),
    ];
    let variables = variables.map(|(name, value)| (name.to_owned(), value));
    let mut real = Real::open_with(&server.location("x"), variables.to_vec());
    let why = refusal(real.publish(Change::Read));
    assert!(why.contains("no credentials"), "{why}");
    let requests = std::mem::take(&mut server.bucket().requests);
    assert!(
        requests.iter().all(|(_, key)| key == "role"),
        "{requests:?}"
    );
    server.answers(|_| Some((503, "")));
    assert!(real.read("a").is_err_and(|busy| busy.is_passing()));
}

#[test]
fn a_server_that_wants_no_signatures_is_understood() {
    let server = Server::start();
    server.answers(|request| {
        let is_signed = request.headers.contains_key("authorization");
        is_signed.then_some((400, "InvalidRequest"))
    });
    let mut variables = server.variables();
    variables.push(("AWS_SKIP_SIGNATURE".to_owned(), "yes".to_owned()));
    let mut real = Real::open_with(&server.location("x"), variables);
    let segment = real.offload(1, 100);
    assert!(real.fetch(segment).is_ok());
}

#[test]
fn a_private_authority_is_trusted_where_the_environment_names_it() {
    let server = Server::start_private();
    let mut stranger = Real::open_with(&server.location("x"), server.variables());
    assert!(
        stranger.publish(Change::Read).is_err(),
        "nobody knows the authority"
    );
    assert_eq!(server.bucket().requests.len(), 0);

    let bundle = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/tls/authority.pem");
    let mut variables = server.variables();
    variables.push(("AWS_CA_BUNDLE".to_owned(), bundle.to_owned()));
    let mut real = Real::open_with(&server.location("x"), variables);
    let segment = real.offload(1, 100);
    assert!(real.fetch(segment).is_ok());
    // Locks use a separate client.
    let name = segment.object();
    assert_eq!(
        real.perform(Task::LockOf { name }),
        Err(StoreError::Unsupported),
        "as the server says"
    );
}

/// As S3 documents, the modification time of a multipart object is the start of its upload.
#[test]
fn an_object_in_parts_is_as_old_as_its_upload() {
    let server = Server::start();
    let mut real = open(&server, "x");
    let (segment, _) = file(1, 5);
    let name = segment.object();
    let Ok(Outcome::Begun(upload)) = real.perform(Task::Begin { name: name.clone() }) else {
        panic!("it begins");
    };
    let part = Task::Part {
        name: name.clone(),
        upload: upload.clone(),
        part: 0,
        pieces: vec![b"bytes".to_vec().into()],
    };
    let Ok(Outcome::Part(part)) = real.perform(part) else {
        panic!("it is taken");
    };
    server.bucket().now += 200_000;
    let complete = Task::Complete {
        name: name.clone(),
        upload,
        parts: vec![part],
    };
    assert_eq!(real.perform(complete), Ok(Outcome::Done));
    assert_eq!(
        real.perform(Task::Head { name }),
        Ok(Outcome::Length(5, 1_000_000))
    );
}

/// As in every read of a restore point, the requested range is far larger than the object. The large range must not
/// lengthen the timeout.
#[test]
#[ignore = "slow"]
fn an_unanswered_read_is_given_up_as_early_as_any_request() {
    let server = Server::start();
    let mut real = open(&server, "x");
    real.create("small", "content").expect("it is stored");
    server.answers(at_first(1, SILENCE, "", |request| request.method == "GET"));
    let silent = real.read("small").expect_err("there is no answer");
    assert!(silent.is_passing() && silent.to_string().contains("no answer within"));
    assert_eq!(real.read("small").as_deref(), Ok("content"));
}

#[test]
fn a_passing_error_is_not_taken_for_a_bucket_without_locks() {
    for (status, code) in [
        (400, "ExpiredToken"),
        (400, "RequestTimeout"),
        (400, ""),
        (404, ""),
        (200, "InternalError"),
        (503, "SlowDown"),
    ] {
        let server = Server::start();
        server.bucket().has_locks = true;
        let mut real = open(&server, "x");
        real.create("a", "content").expect("it is stored");
        server.answers(at_first(1, status, code, |_| true));
        let (name, until) = ("a".to_owned(), 2_000_000);
        let error = real.perform(Task::Lock { name, until }).expect_err(code);
        let is_lasting = matches!(error, StoreError::Unsupported | StoreError::NotFound);
        assert!(!is_lasting, "{status} {code}");
        let name = "a".to_owned();
        assert_eq!(real.perform(Task::Lock { name, until }), Ok(Outcome::Done));
    }
}

#[test]
fn checksums_come_back_when_the_bucket_requires_them() {
    let server = Server::start();
    server.answers(|request| has_checksum(request).then_some((400, "InvalidArgument")));
    let mut real = open(&server, "x");
    real.create("a", "plain").expect("it is stored");
    server.answers(|request| (!has_checksum(request)).then_some((400, "InvalidRequest")));
    real.create("b", "checked").expect("it is stored");
}

#[test]
fn a_bucket_that_has_failed_the_test_of_conditional_puts_is_tested_again() {
    let server = Server::start();
    server.bucket().replaces = true;
    let mut real = open(&server, "x");
    let refused = real.create("a", "content").expect_err("it replaces");
    assert!(
        refused.to_string().contains("create only once"),
        "{refused}"
    );
    server.bucket().replaces = false;
    assert_eq!(real.create("a", "content"), Ok(()));
}
