//! The options of the gateway, which serves TigerBeetle's clients.

use std::net::SocketAddr;

use crate::config::error::EngineError;

/// The options of the gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GatewayOptions {
    /// The address on which the gateway listens.
    pub address: SocketAddr,
    /// Allows non-loopback addresses. Anybody who can connect can then move money.
    pub anywhere: bool,
}

impl GatewayOptions {
    /// Checks whether a gateway may listen at its address.
    ///
    /// # Errors
    /// Returns `DoorElsewhere` for a non-loopback address unless `anywhere` is set.
    pub fn check(&self) -> Result<(), EngineError> {
        let address = self.address;
        if address.ip().is_loopback() || self.anywhere {
            return Ok(());
        }
        Err(EngineError::DoorElsewhere { address })
    }
}
