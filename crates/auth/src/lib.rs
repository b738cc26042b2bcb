//! Who sends a request, what the sender may do, and how often.
//!
//! The [`Authenticator`] takes the [`Credentials`] of a request and the [`Access`] that its route requires, and returns
//! a [`Principal`]: a tenant, a subject and rights. The layers below receive the principal, and never see a token.
//!
//! A token comes from one of three places:
//!
//! - A [`Provider`] lists it (`static_tokens`).
//! - An issuer has signed it (`issuer`, `jwt`). The issuer's keys are fetched in the background (`key_set`, `fetch`),
//!   so a request waits only if its token names a key that is not known yet.
//! - The file of [`RoleTokens`] gives it a [`ClusterRole`].
//!
//! In [`OpenMode`], requests need no token, and the authenticator refuses cross-site requests instead. `throttle`
//! blocks addresses that send many invalid tokens, and [`rate_limits`] limits the requests of valid ones.
//!
//! This crate knows no route and no node. Its state is in memory and belongs to one process.

mod access;
mod authenticator;
mod binding;
mod fetch;
pub mod fuzz;
mod issuer;
mod jwt;
mod key_fetcher;
mod key_set;
mod open;
mod principal;
mod provider;
pub mod rate_limits;
mod role_tokens;
mod roles;
pub mod scope;
mod static_tokens;
mod throttle;

pub use access::Access;
pub use authenticator::{AuthSettings, Authenticator, Credentials, is_ambient, token_of};
pub use binding::Binding;
pub use issuer::{Issuer, key_set_url};
pub use key_fetcher::KeyFetcher;
pub use open::{OpenMode, is_own_site};
pub use principal::{EventTypes, Principal, Rules, is_tenant};
pub use provider::Provider;
pub use role_tokens::RoleTokens;
pub use roles::ClusterRole;
pub use static_tokens::StaticTokens;
