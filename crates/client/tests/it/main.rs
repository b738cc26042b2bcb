//! Tests the client against a real server in the same process, and against a proxy that breaks connections.

mod between;
mod calls;
mod capacity;
mod encrypted;
mod failures;
mod features;
mod investigation;
mod limits;
mod many;
mod nodes;
mod order;
mod reruns;
mod scripted;
mod sessions;
mod shapes;
mod stopping;
mod streams;
mod tokens;
mod versions;
mod worker;
mod workflows;
