//! Serves the console, the metrics and the health checks of a node that is embedded in another program.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use node::SupervisorBuilder;
use node::runtime::driver::listen;

use crate::service::{Admin, Profile};

/// The number of slow writes, and of slow reads, that each core keeps for the console.
pub const SLOW_REQUESTS: u16 = 8;

/// The admin port of an embedded node. Dropping it frees the port, and ends its threads.
#[derive(Debug)]
pub struct AdminPort {
    admin: Admin,
    address: SocketAddr,
}

impl AdminPort {
    /// Opens the port, and returns the builder, which now attaches a monitor each time the node starts.
    ///
    /// The builder must have its security settings already. The node's log lines then go to standard error and to the
    /// console.
    ///
    /// # Errors
    /// Fails if the address cannot be bound, or if other machines can reach it and the profile has no token.
    pub fn serve(
        builder: SupervisorBuilder,
        address: SocketAddr,
        profile: Profile,
    ) -> io::Result<(SupervisorBuilder, Self)> {
        if !address.ip().is_loopback() && !profile.access.has_token() {
            let cause = format!(
                "other machines can reach the admin port {address}; give it a token, or listen on the loopback"
            );
            return Err(io::Error::new(ErrorKind::InvalidInput, cause));
        }
        let listener = listen(address)?;
        let address = listener.local_addr()?;
        let admin = Admin::start(profile, Some(listener), &builder.node.security)?;
        let watching = admin.clone();
        let builder = builder.monitor(move || {
            let (monitor, reloader) = watching.monitor();
            reloader.keep_slow_requests(SLOW_REQUESTS.into());
            monitor
        });
        Ok((builder, Self { admin, address }))
    }

    /// Returns the address on which the port listens.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for AdminPort {
    fn drop(&mut self) {
        self.admin.close();
    }
}
