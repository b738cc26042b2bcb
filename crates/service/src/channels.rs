//! Channels: messages for all readers in a tenant. The log of one shard carries those of a channel to every node.

use std::sync::Arc;

use api::v1::channels::{ChannelMessages, PublishBody, ReadChannelBody};
use api::{ApiResult, Code, Problem};
use base::Position;
use queue::channels::{MESSAGE_BYTES_MAX, MessagesOf};

use crate::caller::Caller;
use crate::checks::{self, no_unknown_field};
use crate::error::damaged;
use crate::long_poll::LongPolls;
use crate::reading::Observed;
use crate::room::Rooms;
use crate::shards::Shards;
use crate::shared_state::SharedState;
use crate::writing::apply;
use crate::{operations, queries};

/// Publishes and reads messages.
pub struct Channels {
    shards: Shards,
    polls: LongPolls,
    rooms: Arc<Rooms>,
}

impl Channels {
    pub(crate) fn new(shared: &SharedState, shards: &Shards) -> Channels {
        Channels { shards: shards.clone(), polls: LongPolls::new(shared, shards), rooms: shared.rooms.clone() }
    }

    /// Publishes a message.
    pub async fn publish(&self, caller: Caller<'_>, body: &PublishBody<'_>) -> ApiResult<Position> {
        no_unknown_field(body.unknown.as_deref())?;
        let (tenant, channel) = (caller.tenant(), checks::key("channel", body.channel.as_deref())?);
        let message = body.message.map_or("null", |message| message.0.get()).as_bytes();
        if message.len() > MESSAGE_BYTES_MAX {
            let detail = format!("message has {} bytes; the maximum is {MESSAGE_BYTES_MAX}", message.len());
            return Err(Box::new(Problem::new(Code::PayloadTooLarge, detail).field("message")));
        }
        self.shards.check_running()?;
        let proposal = operations::publish(tenant, channel, message);
        Ok(apply(&self.shards, self.shards.home_of(tenant, channel), &proposal).await?.0)
    }

    /// Reads the next messages.
    pub async fn read(&self, caller: Caller<'_>, body: &ReadChannelBody<'_>) -> ApiResult<Observed<ChannelMessages>> {
        no_unknown_field(body.unknown.as_deref())?;
        let (tenant, channel) = (caller.tenant(), checks::key("channel", body.channel.as_deref())?);
        let of = MessagesOf {
            tenant: tenant.clone(),
            channel: channel.into(),
            after: checks::unsigned("after", body.after)?,
        };
        self.shards.check_running()?;
        let (_, page) =
            self.polls.read(caller, self.shards.home_of(tenant, channel), queries::messages(of), body.wait).await?;
        let room = self.rooms.responses.reserve(page.messages.iter().map(|message| message.len()).sum()).await?;
        let messages = page.messages.iter().map(|message| serde_json::from_slice(message)).collect::<Result<_, _>>();
        let read = ChannelMessages { messages: messages.map_err(|_| damaged())?, next: page.next, gap: page.has_gap };
        Ok(Observed { room, ..Observed::new(read) })
    }
}
