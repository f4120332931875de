//! A local mock of S3, which responds as S3's documentation says, or with the errors that a test
//! injects.
//!
//! - It does not verify signatures.
//! - The modification time of a multipart object is the start of its upload.
//! - It deletes only single objects and refuses bulk deletion.
//! - With Object Lock, a deletion hides the object's version behind a marker, and a conditional
//!   overwrite keeps the old version.
//! - For a request with a bearer token it acts as the XML API of Google Cloud Storage, which has a
//!   header of its own for conditional puts.
//! - It also supports the requests that list and delete versions in Google Cloud Storage and Azure Blob Storage.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex, MutexGuard};

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};

/// The server's certificate for the local machine, signed by `tls/authority.pem`. The next constant is its key.
const CERTIFICATE: &[u8] = include_bytes!("tls/server.pem");

/// The number of objects in one page of a listing.
const PAGE: usize = 3;

/// A test's rule returns this pseudo-status to leave a request unanswered.
pub(crate) const SILENCE: u16 = 0;

#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) method: String,
    /// The object's key, or an empty string for a request to the bucket itself.
    pub(crate) key: String,
    pub(crate) query: BTreeMap<String, String>,
    /// The request's headers, keyed by their lowercase names.
    pub(crate) headers: BTreeMap<String, String>,
    body: Vec<u8>,
}

impl Request {
    fn parameter(&self, name: &str) -> &str {
        self.query.get(name).map_or("", String::as_str)
    }

    fn is_for_google(&self) -> bool {
        (self.headers.get("authorization")).is_some_and(|value| value.starts_with("Bearer "))
    }

    /// Returns the object version that the request names. Each cloud service uses a different query parameter for it.
    pub(crate) fn version(&self) -> Option<&str> {
        let name = match self.headers.contains_key("x-ms-version") {
            true => "versionid",
            false if self.is_for_google() => "generation",
            false => "versionId",
        };
        self.query.get(name).map(String::as_str)
    }
}

/// An HTTP response: status, headers and body.
type Reply = (u16, Vec<(&'static str, String)>, Vec<u8>);

/// A test's rule that returns an error status and code for a request, or `None` for the normal
/// response.
type Habit = Box<dyn FnMut(&Request) -> Option<(u16, &'static str)> + Send>;

struct Object {
    bytes: Vec<u8>,
    written: u64,
    locked_until: Option<String>,
}

struct InParts {
    begun: u64,
    parts: BTreeMap<usize, Vec<u8>>,
}

/// The bucket's objects, and the requests received.
pub(crate) struct Bucket {
    objects: BTreeMap<String, Object>,
    /// The objects that delete markers hide, each with the time of its marker.
    hidden: BTreeMap<String, (Object, u64)>,
    /// The versions that a conditional put has overwritten.
    overwritten: BTreeMap<String, Object>,
    /// True if the bucket has Object Lock.
    pub(crate) has_locks: bool,
    /// True if the bucket ignores the condition of a put.
    pub(crate) replaces: bool,
    uploads: BTreeMap<String, InParts>,
    begun: usize,
    /// The server's clock, seconds since the Unix epoch.
    pub(crate) now: u64,
    /// True if the credentials have the permission `s3:ListBucket`.
    pub(crate) may_list: bool,
    rule: Habit,
    /// The method and key of each request received.
    pub(crate) requests: Vec<(String, String)>,
}

impl Bucket {
    pub(crate) fn keys(&self) -> Vec<&str> {
        self.objects.keys().map(String::as_str).collect()
    }

    /// Returns the number of versions, current or not, that contain these bytes.
    pub(crate) fn versions_with(&self, bytes: &[u8]) -> usize {
        let hidden = self.hidden.values().map(|(object, _)| object);
        let all = (self.objects.values().chain(self.overwritten.values())).chain(hidden);
        all.filter(|object| object.bytes.windows(bytes.len()).any(|it| it == bytes))
            .count()
    }
}

/// The mock server, which runs until the test's process ends.
pub(crate) struct Server {
    address: SocketAddr,
    scheme: &'static str,
    bucket: Arc<Mutex<Bucket>>,
}

impl Server {
    pub(crate) fn start() -> Self {
        Self::start_as(None)
    }

    /// Starts a server that uses TLS with a certificate from a private authority.
    pub(crate) fn start_private() -> Self {
        #[allow(
            deprecated,
            reason = "the provider lacks only post-quantum key exchange"
        )]
        let provider = rustls::crypto::ring::default_provider().into();
        let versions =
            ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let certificate = CertificateDer::from_pem_slice(CERTIFICATE).expect("a certificate");
        let key = PrivateKeyDer::from_pem_slice(CERTIFICATE).expect("a key");
        let config = versions
            .expect("versions that the provider knows")
            .with_no_client_auth()
            .with_single_cert(vec![certificate], key);
        Self::start_as(Some(Arc::new(config.expect("they belong together"))))
    }

    fn start_as(tls: Option<Arc<ServerConfig>>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port of this machine");
        let address = listener.local_addr().expect("it is bound");
        let bucket = Arc::new(Mutex::new(Bucket {
            objects: BTreeMap::new(),
            hidden: BTreeMap::new(),
            overwritten: BTreeMap::new(),
            has_locks: false,
            replaces: false,
            uploads: BTreeMap::new(),
            begun: 0,
            now: 1_000_000,
            may_list: true,
            rule: Box::new(|_| None),
            requests: Vec::new(),
        }));
        let scheme = if tls.is_some() { "https" } else { "http" };
        let shared = Arc::clone(&bucket);
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let (shared, tls) = (Arc::clone(&shared), tls.clone());
                // Each connection has its own thread, which ends when the client disconnects.
                std::thread::spawn(move || match tls {
                    None => serve(stream, &shared),
                    Some(tls) => {
                        let session = ServerConnection::new(tls).expect("a sound configuration");
                        serve(StreamOwned::new(session, stream), &shared)
                    }
                });
            }
        });
        Self {
            address,
            scheme,
            bucket,
        }
    }

    /// Installs a rule that injects errors into later requests.
    pub(crate) fn answers(
        &self,
        rule: impl FnMut(&Request) -> Option<(u16, &'static str)> + Send + 'static,
    ) {
        self.bucket().rule = Box::new(rule);
    }

    pub(crate) fn bucket(&self) -> MutexGuard<'_, Bucket> {
        self.bucket.lock().expect("no test failed under it")
    }

    pub(crate) fn url(&self) -> String {
        format!("{}://{}", self.scheme, self.address)
    }

    pub(crate) fn location(&self, prefix: &str) -> cold::location::Location {
        let address = format!("s3://bucket/{prefix}?endpoint={}&region=here", self.url());
        address.parse().expect("an address")
    }

    /// Returns credentials and proxy settings that keep the client from contacting any other
    /// machine.
    pub(crate) fn variables(&self) -> Vec<(String, String)> {
        [
            ("AWS_ACCESS_KEY_ID", "somebody"),
            ("AWS_SECRET_ACCESS_KEY", "a secret"),
            ("AWS_PROXY_URL", &self.url()),
            ("AWS_PROXY_EXCLUDES", "127.0.0.1"),
        ]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .to_vec()
    }
}

fn serve(stream: impl Read + Write, bucket: &Mutex<Bucket>) -> Option<()> {
    let mut reader = BufReader::new(stream);
    loop {
        let request = read(&mut reader)?;
        let is_head = request.method == "HEAD";
        let (status, headers, body) = bucket.lock().ok()?.answer(&request);
        if status == SILENCE {
            continue;
        }
        let mut head = format!(
            "HTTP/1.1 {status} Said\r\ncontent-length: {}\r\n",
            body.len()
        );
        for (name, value) in headers {
            head += &format!("{name}: {value}\r\n");
        }
        head += "\r\n";
        let mut answer = head.into_bytes();
        if !is_head {
            answer.extend(body);
        }
        let stream = reader.get_mut();
        stream.write_all(&answer).ok()?;
        stream.flush().ok()?;
    }
}

fn read(reader: &mut impl BufRead) -> Option<Request> {
    let mut line = String::new();
    reader.read_line(&mut line).ok()?;
    let mut words = line.split_whitespace();
    let (method, target) = (words.next()?.to_owned(), words.next()?.to_owned());
    let mut headers = BTreeMap::new();
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).ok()?;
        let Some((name, value)) = line.trim_end().split_once(':') else {
            break;
        };
        headers.insert(name.to_ascii_lowercase(), value.trim().to_owned());
    }
    let length = headers
        .get("content-length")
        .map_or(Some(0), |text| text.parse().ok())?;
    let mut body = vec![0; length];
    reader.read_exact(&mut body).ok()?;
    let url = url::Url::parse(&format!("http://x{target}")).ok()?;
    let key = target.split('?').next()?.strip_prefix("/bucket")?;
    Some(Request {
        method,
        key: decoded(key.trim_start_matches('/')),
        query: url.query_pairs().into_owned().collect(),
        headers,
        body,
    })
}

fn decoded(text: &str) -> String {
    let form = text.replace('+', "%2B");
    let pairs = url::form_urlencoded::parse(form.as_bytes());
    pairs.map(|pair| pair.0.into_owned()).collect()
}

fn time(second: u64) -> jiff::Timestamp {
    jiff::Timestamp::from_second(second as i64).expect("it is in range")
}

/// Formats a Unix time as an HTTP date, without the day of the week.
fn http_date(second: u64) -> String {
    time(second).strftime("%d %b %Y %T GMT").to_string()
}

fn refused(status: u16, code: &str) -> Reply {
    let body = format!("<Error><Code>{code}</Code><Message>as a test wants it</Message></Error>");
    (status, Vec::new(), body.into_bytes())
}

fn xml_reply(body: String) -> Reply {
    (200, Vec::new(), body.into_bytes())
}

fn tagged() -> Reply {
    (200, vec![("etag", "\"tag\"".to_owned())], Vec::new())
}

impl Bucket {
    fn answer(&mut self, request: &Request) -> Reply {
        self.requests
            .push((request.method.clone(), request.key.clone()));
        if let Some((status, code)) = (self.rule)(request) {
            return refused(status, code);
        }
        let has = |name: &str| request.query.contains_key(name);
        match (request.method.as_str(), request.key.as_str()) {
            ("GET", "") if has("list-type") => self.list(request),
            ("GET", "") if request.parameter("include") == "versions" => self.list_blobs(request),
            ("GET", "") if has("versions") => self.list_versions(request),
            ("GET", "") if self.has_locks => xml_reply(
                "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>".to_owned(),
            ),
            ("GET", "") => refused(404, "ObjectLockConfigurationNotFoundError"),
            ("POST", "") => refused(501, "NotImplemented"),
            ("POST", _) if has("uploads") => self.begin(),
            ("POST", key) => self.complete(key.to_owned(), request),
            ("PUT", _) if has("uploadId") => self.part(request),
            ("PUT", key) if has("retention") => self.lock(key, request),
            ("PUT", key) => self.create(key.to_owned(), request),
            ("DELETE", _) if has("uploadId") => {
                self.uploads.remove(&request.query["uploadId"]);
                (204, Vec::new(), Vec::new())
            }
            ("DELETE", key) if request.version().is_some() => {
                self.overwritten.remove(key);
                self.hidden.remove(key);
                (204, Vec::new(), Vec::new())
            }
            ("DELETE", key) => {
                if let Some(object) = self.objects.remove(key).filter(|_| self.has_locks) {
                    self.hidden.insert(key.to_owned(), (object, self.now));
                }
                (204, Vec::new(), Vec::new())
            }
            ("GET" | "HEAD", key) => self.get(key, request),
            _ => refused(405, "MethodNotAllowed"),
        }
    }

    fn create(&mut self, key: String, request: &Request) -> Reply {
        let header = |name: &str| request.headers.get(name).map_or("", String::as_str);
        let only_new = match request.is_for_google() {
            true => header("x-goog-if-generation-match") == "0",
            false => header("if-none-match") == "*",
        };
        if only_new && !self.replaces && self.objects.contains_key(&key) {
            return refused(412, "PreconditionFailed");
        }
        if !header("if-match").is_empty() {
            match self.objects.remove(&key) {
                None => return refused(404, "NoSuchKey"),
                Some(old) if self.has_locks => drop(self.overwritten.insert(key.clone(), old)),
                Some(_) => {}
            }
        }
        let object = Object {
            bytes: request.body.clone(),
            written: self.now,
            locked_until: None,
        };
        self.hidden.remove(&key);
        self.objects.insert(key, object);
        tagged()
    }

    fn begin(&mut self) -> Reply {
        self.begun += 1;
        let upload = format!("upload {}", self.begun);
        let body = format!(
            "<InitiateMultipartUploadResult><UploadId>{upload}</UploadId></InitiateMultipartUploadResult>"
        );
        let in_parts = InParts {
            begun: self.now,
            parts: BTreeMap::new(),
        };
        self.uploads.insert(upload, in_parts);
        xml_reply(body)
    }

    fn part(&mut self, request: &Request) -> Reply {
        let number = request.query["partNumber"].parse().expect("a number");
        match self.uploads.get_mut(&request.query["uploadId"]) {
            Some(upload) => {
                upload.parts.insert(number, request.body.clone());
                tagged()
            }
            None => refused(404, "NoSuchUpload"),
        }
    }

    fn complete(&mut self, key: String, request: &Request) -> Reply {
        let Some(upload) = self.uploads.remove(&request.query["uploadId"]) else {
            return refused(404, "NoSuchUpload");
        };
        let object = Object {
            bytes: upload.parts.into_values().flatten().collect(),
            written: upload.begun,
            locked_until: None,
        };
        self.objects.insert(key, object);
        xml_reply(
            "<CompleteMultipartUploadResult><ETag>tag</ETag></CompleteMultipartUploadResult>"
                .to_owned(),
        )
    }

    /// Returns the current version of an object, or an old one if the request names a version.
    fn version(&mut self, key: &str, request: &Request) -> Option<&mut Object> {
        match request.version() {
            Some("old") => self.overwritten.get_mut(key),
            Some(_) => self.hidden.get_mut(key).map(|(object, _)| object),
            None => self.objects.get_mut(key),
        }
    }

    fn lock(&mut self, key: &str, request: &Request) -> Reply {
        let Some(object) = self.version(key, request) else {
            return refused(404, "NoSuchKey");
        };
        let body = String::from_utf8_lossy(&request.body);
        let (_, date) = body.split_once("<RetainUntilDate>").expect("a date");
        object.locked_until = date.split('<').next().map(str::to_owned);
        tagged()
    }

    fn list_versions(&self, request: &Request) -> Reply {
        let is_as_s3 = (request.headers).contains_key("x-goog-interop-list-objects-format");
        if request.is_for_google() && !is_as_s3 {
            return xml_reply("<ListBucketResult/>".to_owned());
        }
        let parameter = |name: &str| request.parameter(name);
        let entry = |tag: &str, key: &str, is_latest: bool, second: u64, bytes: usize| {
            let date = format!("{:.3}", time(second));
            format!(
                "<{tag}><Key>{key}</Key><VersionId>{tag}</VersionId><IsLatest>{is_latest}</IsLatest>\
                 <LastModified>{date}</LastModified><Size>{bytes}</Size></{tag}>"
            )
        };
        let mut all = BTreeMap::new();
        for (key, it) in &self.objects {
            all.insert(key, entry("Version", key, true, it.written, it.bytes.len()));
        }
        for (key, (it, hidden)) in &self.hidden {
            let version = entry("Version", key, false, it.written, it.bytes.len());
            let marker = match request.is_for_google() {
                true => String::new(),
                false => entry("DeleteMarker", key, true, *hidden, 0),
            };
            all.insert(key, marker + &version);
        }
        for (key, it) in &self.overwritten {
            let version = entry("Version", key, false, it.written, it.bytes.len());
            *all.entry(key).or_default() += &version.replace("Id>Version<", "Id>old<");
        }
        all.retain(|key, _| {
            key.starts_with(parameter("prefix")) && key.as_str() > parameter("key-marker")
        });
        let (more, page) = (all.len() > 100, Vec::from_iter(all.into_iter().take(100)));
        let last = page.last().map_or("", |(key, _)| key);
        let entries = String::from_iter(page.iter().map(|(_, entry)| entry.as_str()));
        xml_reply(format!(
            "<ListVersionsResult><IsTruncated>{more}</IsTruncated><NextKeyMarker>{last}</NextKeyMarker>\
             {entries}</ListVersionsResult>"
        ))
    }

    /// Answers Azure's `List Blobs` for all versions.
    fn list_blobs(&self, request: &Request) -> Reply {
        let current = "<VersionId>now</VersionId><IsCurrentVersion>true</IsCurrentVersion>";
        let current = if self.has_locks { current } else { "" };
        let hidden = self.hidden.iter();
        let hidden = hidden.map(|(key, (it, _))| (key, it, "<VersionId>Version</VersionId>"));
        let objects = self.objects.iter().map(|(key, it)| (key, it, current));
        let mut all = Vec::from_iter(hidden.chain(objects));
        let first = (request.parameter("marker")).max(request.parameter("startFrom"));
        all.retain(|(key, ..)| {
            key.starts_with(request.parameter("prefix")) && key.as_str() >= first
        });
        all.sort_by_key(|(key, ..)| *key);
        let blobs = String::from_iter(all.iter().take(100).map(|(key, it, version)| {
            let bytes = it.bytes.len();
            format!(
                "<Blob><Name>{key}</Name>{version}\
                 <Properties><Content-Length>{bytes}</Content-Length></Properties><OrMetadata /></Blob>"
            )
        }));
        let next = all.get(100).map_or("", |(key, ..)| key.as_str());
        xml_reply(format!(
            "\u{feff}<?xml version=\"1.0\" encoding=\"utf-8\"?><EnumerationResults ContainerName=\"bucket\">\
             <Blobs>{blobs}</Blobs><NextMarker>{next}</NextMarker></EnumerationResults>"
        ))
    }

    fn get(&mut self, key: &str, request: &Request) -> Reply {
        let version = (self.has_locks).then(|| ("x-amz-version-id", "Version".to_owned()));
        let Some(object) = self.version(key, request) else {
            return if self.hidden.contains_key(key) {
                let marker = ("x-amz-delete-marker", "true".to_owned());
                (404, vec![marker], refused(404, "NoSuchKey").2)
            } else if self.may_list {
                refused(404, "NoSuchKey")
            } else {
                refused(403, "AccessDenied")
            };
        };
        let mut headers = vec![
            ("etag", "\"tag\"".to_owned()),
            ("last-modified", http_date(object.written)),
        ];
        headers.extend(version);
        if let Some(date) = object.locked_until.clone() {
            headers.push(("x-amz-object-lock-mode", "COMPLIANCE".to_owned()));
            headers.push(("x-amz-object-lock-retain-until-date", date));
        }
        let all = object.bytes.len();
        let range = request.headers.get("range").map(|range| {
            let range = range.trim_start_matches("bytes=");
            let (from, to) = range.split_once('-').expect("a range");
            let to: usize = to.parse().expect("its end");
            (from.parse::<usize>().expect("its start"), all.min(to + 1))
        });
        match range {
            None => (200, headers, object.bytes.clone()),
            Some((from, _)) if from >= all => refused(416, "InvalidRange"),
            Some((from, to)) => {
                headers.push(("content-range", format!("bytes {from}-{}/{all}", to - 1)));
                (206, headers, object.bytes[from..to].to_vec())
            }
        }
    }

    fn list(&self, request: &Request) -> Reply {
        if !self.may_list {
            return refused(403, "AccessDenied");
        }
        let parameter = |name: &str| request.parameter(name);
        let after = parameter("continuation-token").max(parameter("start-after"));
        let mut found = self
            .objects
            .iter()
            .filter(|one| one.0.starts_with(parameter("prefix")) && one.0.as_str() > after);
        let mut body = "<ListBucketResult>".to_owned();
        let mut last = "";
        for (key, object) in found.by_ref().take(PAGE) {
            let date = time(object.written);
            let escaped = key.replace('&', "&amp;").replace('<', "&lt;");
            body += &format!(
                "<Contents><Key>{escaped}</Key><Size>{}</Size><LastModified>{date}</LastModified></Contents>",
                object.bytes.len()
            );
            last = key;
        }
        if found.next().is_some() {
            let token = last.replace('&', "&amp;");
            body += &format!("<NextContinuationToken>{token}</NextContinuationToken>");
        }
        xml_reply(body + "</ListBucketResult>")
    }
}
