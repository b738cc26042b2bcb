//! Ports and connections: HTTP/1.1 and HTTP/2, with or without TLS, and the limits that protect a server from clients
//! that are slow or too many.
//!
//! A [`Listener`] accepts the connections of all ports and deals them to its threads. Each thread has a runtime and a
//! [`Handler`] of its own, and a connection stays on its thread, so a request takes no lock here. `connection` speaks
//! the protocols, and gives each request with its [`Source`] to the handler, which returns a response with a [`Body`].
//! `io` records the `activity` of each connection, and one task per thread closes those that exceed a timeout.
//!
//! This crate knows no route, no gRPC service and no token.

mod activity;
pub mod body;
mod connection;
mod footprint;
mod handler;
mod io;
mod listener;
mod options;
pub mod source;

pub use body::{Body, Frames, Piece, Pieces};
pub use handler::{Handler, Response};
pub use listener::{Listener, OpenConnections, Threads};
pub use options::Options;
pub use source::Source;
