//! Channels: messages for all readers in a tenant. Only memory has them, and only for a short time.

use std::sync::Arc;

use base::Millis;

/// Maximum size of a message, in bytes. An answer begins no further message after this size.
pub const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// The size of the messages that a shard keeps, in bytes.
pub const KEPT_BYTES_MAX: usize = 4 << 20;

/// The time for which a message is kept, on the lease clock.
pub const KEPT_FOR: Millis = Millis(120_000);

/// A query for messages. It can wait for the first one.
#[derive(Clone, Debug)]
pub struct MessagesOf {
    /// The tenant.
    pub tenant: Arc<str>,
    /// The channel.
    pub channel: Arc<str>,
    /// [`MessagePage::next`] of the previous answer. `None` asks only for that number.
    pub after: Option<u64>,
}

/// The answer to [`MessagesOf`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessagePage {
    /// The messages, the oldest first.
    pub messages: Vec<Arc<[u8]>>,
    /// The number after which the next query continues, at any replica.
    pub next: u64,
    /// Whether messages before these may be lost.
    pub has_gap: bool,
}
