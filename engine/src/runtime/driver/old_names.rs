//! The former names of the drivers' types, which keep programs compiling.

use crate::runtime::driver::{CoreConfig, CoreIo};

/// Former name of `CoreConfig`.
#[deprecated(since = "0.1.0", note = "renamed to `CoreConfig`")]
pub type Seat = CoreConfig;
/// Former name of `CoreIo`.
#[deprecated(since = "0.1.0", note = "renamed to `CoreIo`")]
pub type Doors<T> = CoreIo<T>;

/// Former name of `driver::gateway_channel`.
#[deprecated(since = "0.1.0", note = "renamed to `gateway_channel`")]
pub mod hatch {
    /// Former name of `GatewayChannel`.
    #[deprecated(since = "0.1.0", note = "renamed to `GatewayChannel`")]
    pub type Hatch = crate::runtime::driver::gateway_channel::GatewayChannel;
}
