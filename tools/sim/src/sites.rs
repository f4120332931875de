//! Re-exports the cities of [`net::sites`] under the module path that released programs import.

pub use net::sites::Site;

/// See [`net::sites::BANK100`].
pub const BANK100: [Site; 100] = net::sites::BANK100;
/// See [`net::sites::BANK20X5`].
pub const BANK20X5: [Site; 100] = net::sites::BANK20X5;
