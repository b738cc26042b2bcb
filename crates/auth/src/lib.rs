//! Who sends a request, what the sender may do, and how often.
//!
//! The [`Authenticator`] takes the [`Credentials`] of a request and the [`Action`] of its route, and returns a
//! [`Principal`]: a tenant, a subject and grants. The layers below ask the principal about queues, and never see a
//! token. Every kind of token becomes `roles`, and each role adds a `grant`.
//!
//! A token comes from one of three places:
//!
//! - A [`Provider`] lists it (`static_tokens`), with its `standard_claims`.
//! - An [`Issuer`] has signed it (`issuer_config`, `jwt`). Its rules give roles for its claims (`mapping`). Its
//!   keys are fetched in the background (`key_set`), so a request waits only if no known key verifies its token
//!   (`key_cache`), or for the claims of a single sign-on (`user_info`). `issuer_client` makes all calls to an issuer,
//!   at the endpoints that `discovery` finds.
//! - The file of [`RoleTokens`] gives it a [`ClusterRole`].
//!
//! In [`OpenMode`], requests need no token, and the authenticator refuses cross-site requests instead. `throttle`
//! limits attempts to guess tokens, and [`rate_limits`] limits the requests of valid ones. A [`Diagnosis`] has the
//! reason for a refusal.
//!
//! This crate knows no route and no node. Its state is in memory and belongs to one process.

mod accepted;
mod action;
mod authenticator;
mod binding;
mod claim;
mod claim_rule;
mod diagnosis;
mod discovery;
pub mod fuzz;
mod grant;
mod issuer;
mod issuer_client;
mod issuer_config;
mod jwt;
mod key_cache;
mod key_fetcher;
mod key_set;
mod mapping;
mod open;
mod principal;
mod provider;
pub mod rate_limits;
mod refusal;
mod role_tokens;
mod roles;
pub mod scope;
mod standard_claims;
mod static_tokens;
mod throttle;
mod user_info;

pub use accepted::Rules;
pub use action::Action;
pub use authenticator::{AuthSettings, Authenticator, Credentials, Proof, is_ambient, token_of};
pub use diagnosis::Diagnosis;
pub use discovery::{Document, key_set_url};
pub use issuer::Issuer;
pub use issuer_client::{IssuerConnection, IssuerResponse};
pub use issuer_config::read_issuers;
pub use jwt::TOKEN_BYTES_MAX;
pub use key_fetcher::KeyFetcher;
pub use open::{OpenMode, is_own_site};
pub use principal::Principal;
pub use provider::Provider;
pub use role_tokens::RoleTokens;
pub use roles::{ClusterRole, is_tenant};
pub use static_tokens::StaticTokens;
