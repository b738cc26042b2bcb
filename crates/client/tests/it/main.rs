//! Tests the client against a real server in the same process, and against a proxy that breaks connections.

mod between;
mod calls;
mod encrypted;
mod failures;
mod features;
mod investigation;
mod limits;
mod many;
mod stopping;
mod streams;
mod tokens;
mod worker;
mod workflows;
