//! Owners, which declare lists of schedules.
//!
//! A declaration has two parts. [`Declare`] decides in one shard which list is in effect. [`SetOwned`] then gives each
//! shard its part of that list. Clients repeat their declarations, which completes one that was interrupted.

use base::Millis;

use crate::types::schedules::{ContentDigest, SetSchedule};

/// Time after which a client repeats its declaration.
pub const RENEW_AFTER: Millis = Millis(30_000);

/// A superseded list takes effect again if the list in effect was not repeated for this time, within one term.
pub const ROLLBACK_AFTER: Millis = Millis(120_000);

/// Maximum number of superseded lists that a shard remembers for an owner. An older one counts as new.
pub const SUPERSEDED_MAX: usize = 100;

/// Maximum number of owners that a shard remembers. A further one replaces the one that was silent longest.
pub const OWNERS_MAX: usize = 10_000;

/// The same for the owners of a tenant.
pub const OWNERS_OF_TENANT_MAX: usize = 1_000;

/// The declaration of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Declare<'a> {
    /// The tenant of the owner.
    pub tenant: &'a str,
    /// The name of the owner.
    pub owner: &'a str,
    /// Identifies the whole list.
    pub list: ContentDigest,
}

/// All schedules of an owner in one shard.
#[derive(Clone, Debug, PartialEq)]
pub struct SetOwned<'a> {
    /// The tenant of the owner and of the schedules.
    pub tenant: &'a str,
    /// The name of the owner, which is not empty.
    pub owner: &'a str,
    /// Whether it takes schedules from other owners. A repeat does not, so that two owners do not alternate.
    pub takes_over: bool,
    /// The schedules, with different names or queues.
    pub schedules: Vec<(ContentDigest, SetSchedule<'a>)>,
}
