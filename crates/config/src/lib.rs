//! The settings of a server: where they come from, which values they can have, and the types that hold them.
//!
//! [`table`] lists all settings, and [`kinds`] defines their types. Flags, variables, file keys, help texts and the
//! reference page ([`show`]) follow from the table.
//!
//! 1. [`Inputs::read`] reads all `sources` and selects the effective [`Values`]. A flag takes precedence over the
//!    environment, the environment over the `file`, and the file over the default. `codeq` translates codeQ's names,
//!    and `dialect` infers from them which conventions the clients expect. `memory` and `disk` fit the
//!    defaults to the limits of the machine.
//! 2. [`Reading::configuration`] validates combinations (`build`, `access`, `cluster`, `webhooks`, `ineffective`) and
//!    builds the [`settings`], which are plain values.
//!
//! No step changes any state, and all problems are reported together. Certificates and tokens are in [`files`], which
//! a running server can [`reload`]. [`credentials`] draws new tokens and writes their settings.

mod access;
mod build;
mod cluster;
mod codeq;
pub mod credentials;
mod dialect;
mod disk;
mod file;
pub mod files;
mod ineffective;
pub mod kinds;
mod literals;
mod memory;
pub mod names;
mod notice;
mod opentelemetry;
pub mod reload;
pub mod settings;
pub mod show;
pub mod signing;
mod sources;
mod sso;
pub mod table;
mod traces;
mod values;
mod webhooks;

pub use build::{Configuration, LogFormat, LogSettings};
pub use memory::{default_budget, filter_bytes, page_cache_bytes};
pub use notice::{Notice, Refused};
pub use sources::{Inputs, Reading};
pub use values::{EffectiveValue, Origin, Values};
