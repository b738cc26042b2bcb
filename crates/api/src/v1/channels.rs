//! Channels: messages for all readers in a tenant.

use schemars::JsonSchema;
use serde::Serialize;
use serde_json::value::RawValue;

use crate::json::{Any, Int, Seconds, Text};
use crate::json_object;

json_object! {
    /// A message for the readers of a channel.
    #[schemars(rename = "Publish", deny_unknown_fields)]
    pub struct PublishBody<'a> {
        /// The name of the channel.
        #[schemars(required)]
        channel: Text<'a> = "channel",
        /// Any JSON, up to 1 MiB. Default: null.
        message: Any<'a> = "message",
        ..unknown
    }
}

json_object! {
    /// A channel to read.
    #[schemars(rename = "ReadChannel", deny_unknown_fields)]
    pub struct ReadChannelBody<'a> {
        /// The name of the channel.
        #[schemars(required)]
        channel: Text<'a> = "channel",
        /// `next` of the previous response, from any node. Without it, the response has no messages.
        #[schemars(range(min = 0))]
        after: Int = "after",
        /// The longest wait for a message.
        #[schemars(range(min = 0, max = 60))]
        wait: Seconds = "waitSeconds",
        ..unknown
    }
}

/// Messages of a channel.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ChannelMessages {
    /// The messages, the oldest first.
    pub messages: Vec<Box<RawValue>>,
    /// `after` for the next request.
    pub next: u64,
    /// Whether messages before these may be lost.
    pub gap: bool,
}
