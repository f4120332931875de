//! Sends notifications to systemd, as described in `sd_notify(3)`.

use std::env;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

/// The notification socket of a service of `Type=notify`. Without one, messages are discarded.
#[derive(Debug)]
pub(crate) struct Systemd(Option<(UnixDatagram, SocketAddr)>);

impl Systemd {
    pub(crate) fn of_environment() -> Self {
        let open = |path: std::ffi::OsString| -> io::Result<_> {
            let address = match path.as_encoded_bytes().strip_prefix(b"@") {
                Some(name) => SocketAddr::from_abstract_name(name)?,
                None => SocketAddr::from_pathname(&path)?,
            };
            let socket = UnixDatagram::unbound()?;
            socket.set_write_timeout(Some(Duration::from_secs(1)))?;
            Ok((socket, address))
        };
        Self(env::var_os("NOTIFY_SOCKET").and_then(|path| open(path).ok()))
    }

    pub(crate) fn notify(&self, message: &str) {
        if let Some((socket, address)) = &self.0 {
            // A failed notification is ignored, because the node can run without its supervisor.
            let _ = socket.send_to_addr(message.as_bytes(), address);
        }
    }
}
