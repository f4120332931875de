//! What the network promises, shown from outside: streams of bytes, formats, connections, sockets.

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
