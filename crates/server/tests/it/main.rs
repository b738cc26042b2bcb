//! Integration tests of the server: each test starts a server, sends HTTP requests over a socket, and stops the server.
//!
//! `server` starts servers. `client` is a minimal HTTP client that can also send invalid requests. `faults` detects
//! panics and logged errors. `issuer` issues JSON Web Tokens. The other modules contain the tests, by subject.

mod access;
mod admin;
mod artifacts;
mod backups;
mod bad_input;
mod batches;
mod binding;
mod bulk;
mod call;
mod client;
mod damage;
mod dashboard;
mod dialect;
mod document;
mod events;
mod failures;
mod faults;
mod grpc;
mod heads;
mod history;
mod http2;
mod issuer;
mod keys;
mod life;
mod limits;
mod lists;
mod metrics;
mod operator;
mod operators;
mod questions;
mod queues;
mod rate_limits;
mod refused_results;
mod restart;
mod retention;
mod rights;
mod roles;
mod routes;
mod schedules;
mod server;
mod sessions;
mod shortage;
mod status;
mod stopping;
mod streams;
mod subscriptions;
mod topics;
mod traces;
mod transports;
mod warnings;
mod webhooks;
mod workers;
mod workflows;
