//! The integration tests of the network crate: byte streams, wire formats, connections, sockets and
//! TLS.

mod authority;
mod duplicates;
mod fairness;
mod formats;
mod heads;
mod members;
mod network;
mod sockets;
mod streams;
mod tigerbeetle;
mod tls;
mod world;
