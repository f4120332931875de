//! A minimal HTTP client, which sends exactly the bytes that a test gives it.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};

use serde_json::Value;

use crate::cluster::Cluster;
use crate::processes::{TIMEOUT, eventually};

pub(crate) const JSON: &str = "Content-Type: application/json\r\n";

/// A connection to a node's API.
pub(crate) struct Http<S = TcpStream>(pub(crate) BufReader<S>);

/// Connects to a port, and waits for a node that has not opened it yet.
pub(crate) fn dial(address: SocketAddr) -> TcpStream {
    let stream = eventually(|| TcpStream::connect(address).map_err(|error| error.to_string()));
    stream.set_read_timeout(Some(TIMEOUT)).expect("it is open");
    stream
}

impl Http {
    pub(crate) fn of(cluster: &Cluster, node: usize) -> Self {
        Self::to(cluster.ports[node].http)
    }

    pub(crate) fn to(address: SocketAddr) -> Self {
        Self(BufReader::new(dial(address)))
    }
}

impl<S: Read + Write> Http<S> {
    /// Sends a request. `line` is the method and the path, and each header in `headers` must include its line break.
    pub(crate) fn send(&mut self, line: &str, headers: &str, body: &str) -> io::Result<()> {
        let unless = |name: &str, value: String| match headers.contains(name) {
            true => String::new(),
            false => format!("{name}: {value}\r\n"),
        };
        let usual =
            unless("Host", "localhost".into()) + &unless("Content-Length", body.len().to_string());
        let request = format!("{line} HTTP/1.1\r\n{usual}{headers}\r\n{body}");
        self.0.get_mut().write_all(request.as_bytes())
    }

    pub(crate) fn line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        match self.0.read_line(&mut line)? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(line.trim_end().to_owned()),
        }
    }

    /// Reads the status and the body of a response. An error must be a problem as in RFC 9457.
    pub(crate) fn receive(&mut self) -> io::Result<(u16, Value)> {
        let (status, _, body) = self.receive_whole()?;
        Ok((status, serde_json::from_slice(&body).unwrap_or_default()))
    }

    /// Reads the status, the headers and the body of a response.
    pub(crate) fn receive_whole(&mut self) -> io::Result<(u16, BTreeMap<String, String>, Vec<u8>)> {
        let status: u16 = self.line()?[9..12].parse().expect("a status");
        let mut headers = BTreeMap::new();
        while let Some((name, value)) = self.line()?.split_once(": ") {
            headers.insert(name.to_owned(), value.to_owned());
        }
        let length = headers
            .get("content-length")
            .map(|text| text.parse().expect("a length"));
        let mut body = vec![0; length.unwrap_or(0)];
        self.0.read_exact(&mut body)?;
        if status >= 400 {
            let problem: Value = serde_json::from_slice(&body).unwrap_or_default();
            let is_problem = headers["content-type"] == "application/problem+json";
            assert!(is_problem && problem["status"] == status, "{problem}");
        }
        Ok((status, headers, body))
    }

    pub(crate) fn request(&mut self, line: &str, headers: &str, body: &str) -> (u16, Value) {
        let answer = self.send(line, headers, body).and_then(|()| self.receive());
        answer.expect("the node answers")
    }

    #[track_caller]
    pub(crate) fn get(&mut self, path: &str) -> Value {
        let (status, body) = self.request(&format!("GET {path}"), "", "");
        assert_eq!(status, 200, "{path}: {body}");
        body
    }

    #[track_caller]
    pub(crate) fn post(&mut self, path: &str, body: &Value) -> Value {
        let (status, body) = self.request(&format!("POST {path}"), JSON, &body.to_string());
        assert_eq!(status, 200, "{path}: {body}");
        body
    }

    /// Sends a write, and returns the status of each event.
    #[track_caller]
    pub(crate) fn write(&mut self, path: &str, events: &Value) -> Vec<String> {
        column(&self.post(path, events), "status")
    }

    /// Sends transfers, and returns the status of each.
    #[track_caller]
    pub(crate) fn pay(&mut self, transfers: &[Value]) -> Vec<String> {
        self.write("/v1/transfers", &Value::from(transfers))
    }
}

/// Returns the string member `name` of each object in a list.
#[track_caller]
pub(crate) fn column(list: &Value, name: &str) -> Vec<String> {
    let text = |row: &Value| row[name].as_str().expect(name).to_owned();
    list.as_array().expect("a list").iter().map(text).collect()
}
