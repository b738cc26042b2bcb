//! Tests the client against a real server in the same process, and against a proxy that breaks connections.

mod between;
mod calls;
mod encrypted;
mod streams;
mod tokens;
mod worker;
