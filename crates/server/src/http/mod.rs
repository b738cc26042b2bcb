//! The HTTP API: converts requests to typed operations, and their outcomes to responses.
//!
//! [`listener`] accepts connections and distributes them to the edge's threads. `connection` speaks HTTP on one of these threads. `routes`
//! maps paths to routes and states who may call them. `call` reads a request by the rules that all routes share, and `dialect` by those of
//! codeQ. Each group of routes has a file of its own. `error` converts errors to problem responses.

mod admin;
mod answer;
mod artifacts;
mod audit;
mod batch;
mod batches;
mod binding;
mod body;
mod bulk;
mod bundle;
pub(crate) mod call;
mod claim;
mod cluster;
mod connection;
pub(crate) mod create;
pub(crate) mod cursor;
mod dashboard;
pub(crate) mod dialect;
mod edge;
mod edit;
mod epochs;
pub(crate) mod error;
mod events;
pub(crate) mod filter;
mod groups;
mod headers;
mod history;
mod lease;
mod listener;
mod lists;
mod live;
pub(crate) mod openapi;
mod operate;
mod options;
mod page;
mod questions;
mod queues;
mod reads;
mod redirect;
mod refused_results;
mod result;
mod routes;
mod schedules;
mod sign_in;
mod site;
mod snapshot;
mod source;
mod status;
mod streams;
mod subscriptions;
mod tasks;
mod tenants;
mod tokens;
mod topics;
mod trace;
mod traffic;
mod upgrade;
pub(crate) mod waiting;
mod warnings;
mod webhooks;
mod workers;

pub(crate) use answer::HttpResponse;
pub(crate) use batch::{Batch, Item};
pub(crate) use body::{Body, Piece};
pub(crate) use bundle::describe;
pub(crate) use call::{named_tenant, owned};
pub(crate) use claim::{COMMANDS_MAX, Claimant, Wish, check_instance, give_back, undelivered};
pub(crate) use cluster::own_status;
pub(crate) use connection::Reader;
pub(crate) use create::{
    Checked, OwnValues, check_key, check_payload, check_webhook, is_json, schedule_of, warn_of_both_times,
};
pub(crate) use edge::{Edge, Services};
pub(crate) use epochs::Epochs;
pub(crate) use error::{Words, rejected, task_not_found, unavailable};
pub(crate) use listener::{Listener, Serves, Threads};
pub(crate) use options::{Chosen, extension};
pub(crate) use refused_results::{Refusal, attempt_of, failed_attempt, log_refusal};
pub(crate) use result::{artifacts_since, encode_result, warn_of_retried};
pub(crate) use site::Site;
pub(crate) use source::Source;
pub(crate) use streams::STREAMS_MAX;
pub(crate) use tasks::{
    artifacts_json, batch_of, dependencies_of, has_ended, location, slot_of, str_of, trace_parent, trace_state,
};
pub(crate) use trace::{keep as keep_trace, read as read_trace};
pub(crate) use waiting::For;
pub(crate) use warnings::Warnings;
