//! The recent messages of channels. Their numbers are replicated state. The messages are not: a restored replica lacks
//! the earlier ones, and reports a gap to their readers.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use base::machine::WaitKey;
use base::rows::{Changes, RowSource, Unreadable};
use base::{LeaseTime, Millis};

use crate::features::feature::Feature;
use crate::format::shard_row::ShardRow;
use crate::state::ids::TaskIds;
use crate::state::wait_keys::hash;
use crate::task::context::Context;
use crate::types::channels::{KEPT_BYTES_MAX, KEPT_FOR, MESSAGE_BYTES_MAX, MessagePage, MessagesOf};

/// The memory of a message beyond its texts, in bytes.
const MESSAGE_BYTES: usize = 128;

const TIDY_EVERY: Millis = Millis(1_000);

/// The channels of a shard.
#[derive(Default)]
pub(crate) struct Channels {
    /// The number of the last message.
    last: u64,
    /// The last number that is lost for all tenants, by its age or by a restart.
    lost: u64,
    tenants: BTreeMap<Box<str>, Buffer>,
    bytes: usize,
    next_tidy: LeaseTime,
}

/// The messages of a tenant.
#[derive(Default)]
struct Buffer {
    messages: VecDeque<Message>,
    bytes: usize,
    /// The last number that was removed, by one byte of the channel's hash. So a busy channel seldom makes a quiet one
    /// report a gap.
    removed: BTreeMap<u8, u64>,
    /// The expiry of its last message.
    expires: LeaseTime,
}

struct Message {
    number: u64,
    expires: LeaseTime,
    channel: Box<str>,
    content: Arc<[u8]>,
}

impl Message {
    fn bytes(&self) -> usize {
        MESSAGE_BYTES + self.channel.len() + self.content.len()
    }
}

fn message_in(tenant: &str, channel: &str) -> WaitKey {
    hash(&["#", tenant, "#", channel])
}

impl Buffer {
    /// Returns the bytes that it has freed.
    fn remove_oldest(&mut self, tenant: &str) -> usize {
        let oldest = self.messages.pop_front().expect("the buffer has a message");
        self.removed.insert(message_in(tenant, &oldest.channel).0 as u8, oldest.number);
        self.bytes -= oldest.bytes();
        if self.messages.len() < self.messages.capacity() / 4 {
            self.messages.shrink_to_fit();
        }
        oldest.bytes()
    }
}

impl Channels {
    /// Adds a message. The tenant that has most makes room for it.
    pub(crate) fn publish(&mut self, tenant: &str, channel: &str, content: &[u8], ctx: &mut Context<'_>) {
        self.last += 1;
        let expires = ctx.clocks.lease + KEPT_FOR;
        let message = Message { number: self.last, expires, channel: channel.into(), content: content.into() };
        let buffer = self.tenants.entry(tenant.into()).or_default();
        self.bytes += message.bytes();
        buffer.bytes += message.bytes();
        buffer.expires = expires;
        buffer.messages.push_back(message);
        while self.bytes > KEPT_BYTES_MAX
            && let Some((tenant, largest)) = self.tenants.iter_mut().max_by_key(|(_, buffer)| buffer.bytes)
        {
            self.bytes -= largest.remove_oldest(tenant);
        }
        ctx.wake(message_in(tenant, channel));
    }

    pub(crate) fn answer(&self, of: &MessagesOf) -> (MessagePage, Option<WaitKey>) {
        let (mut page, key) =
            (MessagePage { next: self.last, ..MessagePage::default() }, message_in(&of.tenant, &of.channel));
        let Some(after) = of.after else { return (page, None) };
        // A reader is ahead after the restore of a backup.
        page.has_gap = !(self.lost..=self.last).contains(&after);
        if let Some(Buffer { messages, removed, .. }) = self.tenants.get(&*of.tenant) {
            page.has_gap |= removed.get(&(key.0 as u8)) > Some(&after);
            let (first, mut bytes) = (messages.partition_point(|message| message.number <= after), 0);
            for message in messages.range(first..).filter(|message| *message.channel == *of.channel) {
                page.messages.push(message.content.clone());
                bytes += message.bytes();
                if bytes >= MESSAGE_BYTES_MAX {
                    page.next = message.number;
                    break;
                }
            }
        }
        let waits = page.messages.is_empty() && !page.has_gap;
        (page, waits.then_some(key))
    }
}

impl Feature for Channels {
    fn is_untouched(&self) -> bool {
        true
    }

    fn save(&mut self, _: &mut Changes, shard_row: &mut ShardRow) {
        shard_row.last_message = self.last;
    }

    fn restore(&mut self, rows: &mut dyn RowSource, _: &TaskIds) -> Result<(), Unreadable> {
        ShardRow::read(rows, |row| {
            (self.last, self.lost) = (row.last_message, row.last_message);
            Ok(())
        })
    }

    fn tidy(&mut self, ctx: &mut Context<'_>) {
        let now = ctx.clocks.lease;
        if now < self.next_tidy {
            return;
        }
        self.next_tidy = now + TIDY_EVERY;
        self.tenants.retain(|tenant, buffer| {
            while buffer.messages.front().is_some_and(|oldest| oldest.expires <= now) {
                self.bytes -= buffer.remove_oldest(tenant);
            }
            if buffer.expires <= now {
                self.lost = buffer.removed.values().copied().fold(self.lost, u64::max);
            }
            buffer.expires > now
        });
    }
}
