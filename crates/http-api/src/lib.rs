//! The HTTP API: translates requests to calls of the service, and their results to responses.
//!
//! [`HttpApi`] gives each thread an [`Edge`], which takes a request through `routes`, `admission` and `read_request` to
//! a handler. The handlers are in the folders `tasks`, `queues`, `features`, `cluster`, `dashboard` and `compat`; each
//! file lists its own routes. `openapi` describes them. `oidc` obtains the tokens of single sign-on.

mod admission;
mod audit;
mod call;
mod cluster;
mod compat;
mod context;
mod cookies;
mod credentials;
mod dashboard;
mod edge;
mod features;
mod headers;
mod http_api;
mod identity;
mod oidc;
mod open_dashboards;
mod openapi;
mod path;
mod pending_bodies;
mod prefer;
mod queues;
mod read_request;
mod reads;
mod redirect;
mod reply;
mod rights;
mod route;
mod routes;
mod site;
mod state;
mod streams;
mod tasks;
mod traffic;

pub use edge::Edge;
pub use http_api::HttpApi;
pub use state::Dependencies;

/// Returns the OpenAPI document of all routes.
pub fn openapi_document() -> serde_json::Value {
    openapi::document(&routes::ALL)
}
