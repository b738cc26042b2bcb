//! Who sends a request, what the sender may do, and how often.
//!
//! The [`Authenticator`] takes the [`Credentials`] of a request and the [`Access`] that its route requires, and returns
//! a [`Principal`]: a tenant, a subject and rights. The layers below receive the principal, and never see a token.
//!
//! A token comes from one of three places:
//!
//! - A [`Provider`] lists it (`static_tokens`).
//! - An [`Issuer`] has signed it (`issuer_config`, `jwt`). Its rules map the claims to rights (`mapping`, `claim`). Its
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

mod access;
mod authenticator;
mod binding;
mod claim;
mod diagnosis;
mod discovery;
pub mod fuzz;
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
mod role_tokens;
mod roles;
pub mod scope;
mod static_tokens;
mod throttle;
mod user_info;

pub use access::Access;
pub use authenticator::{AuthSettings, Authenticator, Credentials, is_ambient, no_tenant, token_of};
pub use binding::Binding;
pub use diagnosis::Diagnosis;
pub use discovery::{Document, key_set_url};
pub use issuer::Issuer;
pub use issuer_client::{IssuerConnection, IssuerResponse};
pub use issuer_config::read_issuers;
pub use jwt::TOKEN_BYTES_MAX;
pub use key_fetcher::KeyFetcher;
pub use open::{OpenMode, is_own_site};
pub use principal::{EventTypes, Principal, Rules, is_tenant};
pub use provider::Provider;
pub use role_tokens::RoleTokens;
pub use roles::{ClusterRole, ReadOnlyRole};
pub use static_tokens::StaticTokens;
