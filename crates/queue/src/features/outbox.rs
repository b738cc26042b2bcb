//! Operations that a shard sends to other shards, and to itself for a later entry. Each takes effect once, and in
//! order.
//!
//! The outbox is a part of the replicated state: the operation that makes another one necessary also stores it. The
//! leader proposes it at its receiver until the outcome is known. The operations to a shard are numbered, and the
//! receiver remembers the last number. A repetition therefore has no effect, even if another leader proposes it or
//! it arrives late.
//!
//! After a restore or a recovery, the receivers accept the first number that they see, so delivery continues even if
//! the shards do not fit together. A backup has shards that do ([`base::channel`]), and none of the operations that
//! their receivers have applied. The incarnation of the cluster in each delivery distinguishes it from those before
//! the restore.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::channel::{Channels, Delivered};
use base::codec::Malformed;
use base::machine::WaitKey;
use base::rows::{Changes, RowReader, RowSource, Unreadable, Value};
use base::{ShardId, channel};

use crate::features::feature::Feature;
use crate::format::codec;
use crate::format::shard_row::ShardRow;
use crate::format::tables::{CHANNELS, OUTBOX};
use crate::state::ids::TaskIds;
use crate::task::context::Context;
use crate::types::op::Op;
use crate::types::outbox::{Delivery, Dispatch, Mark, OutboxOp};
use crate::types::rejection::Rejection;

/// Maximum number of operations in a delivery.
const OPERATIONS_MAX: usize = 500;

/// Size after which a delivery ends, in bytes.
const BYTES_MAX: usize = 256 << 10;

/// Bits of a row's key that contain the number of the operation. The others contain the shard.
const NUMBER_BITS: u32 = 48;

/// Returns the key for requests that wait until a shard has received operations.
pub(crate) fn confirmation_by(shard: ShardId) -> WaitKey {
    WaitKey(base::rng::mix(u64::from(shard.0) ^ 0x6f75_7462_6f78_0000))
}

/// The numbers of the last operations to and from a shard.
#[derive(Clone, Copy, Debug, Default)]
struct Channel {
    sent: u64,
    /// `None`: any number can be the next one.
    received: Option<u64>,
    /// `None`: no operation was confirmed in this incarnation. Only backups use it.
    confirmed: Option<u64>,
}

impl Channel {
    fn read(key: i64, r: &mut RowReader<'_>) -> Result<(ShardId, Channel), Malformed> {
        let shard = ShardId(u16::try_from(key).map_err(|_| Malformed)?);
        Ok((shard, Channel { received: r.maybe_number()?, sent: r.number()?, confirmed: r.added_number()? }))
    }

    fn put(self, shard: ShardId, changes: &mut Changes) {
        changes.put(CHANNELS, 0, i64::from(shard.0), |row| {
            row.maybe_number(self.received);
            row.number(self.sent);
            row.added_number(self.confirmed);
        });
    }

    fn summary(self) -> channel::Channel {
        let Channel { sent, received, confirmed } = self;
        channel::Channel { sent, confirmed: confirmed.unwrap_or(0), received: received.unwrap_or(0) }
    }
}

/// Returns the receiver and the number of the operation in a row of the outbox.
fn place_of(key: i64) -> Result<(ShardId, u64), Malformed> {
    let shard = u16::try_from(key >> NUMBER_BITS).map_err(|_| Malformed)?;
    Ok((ShardId(shard), key as u64 & ((1 << NUMBER_BITS) - 1)))
}

/// The operations that their receivers may not have yet.
#[derive(Default)]
pub(crate) struct Outbox {
    waiting: BTreeMap<(ShardId, u64), Arc<[u8]>>,
    channels: BTreeMap<ShardId, Channel>,
    /// The size of the operations.
    pub(crate) bytes: usize,
    /// Rows of the checkpoint that are outdated.
    changed: BTreeSet<(ShardId, u64)>,
    changed_channels: BTreeSet<ShardId>,
    has_news: bool,
}

impl Outbox {
    /// Adds an encoded operation.
    pub(crate) fn send(&mut self, to: ShardId, operation: Arc<[u8]>) {
        let channel = self.channels.entry(to).or_default();
        channel.sent += 1;
        let place = (to, channel.sent);
        self.changed_channels.insert(to);
        self.changed.insert(place);
        self.restore_operation(place, operation);
    }

    fn restore_operation(&mut self, place: (ShardId, u64), operation: Arc<[u8]>) {
        self.bytes += operation.len();
        self.waiting.insert(place, operation);
        self.has_news = true;
    }

    fn confirm(&mut self, by: ShardId, last: u64) {
        while let Some((place, operation)) = self.waiting.range((by, 0)..=(by, last)).next() {
            let place = *place;
            self.bytes -= operation.len();
            self.waiting.remove(&place);
            // An operation that no save has seen has no row.
            if !self.changed.remove(&place) {
                self.changed.insert(place);
            }
            self.channels.entry(by).or_default().confirmed = Some(place.1);
            self.changed_channels.insert(by);
        }
        // The leader sends a part of the operations at a time.
        self.has_news = true;
    }

    /// Returns the number of unconfirmed operations.
    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn channels(&self) -> Channels {
        self.channels.iter().map(|(shard, channel)| (*shard, channel.summary())).collect()
    }

    /// Returns the last operation to each shard, if it is not confirmed.
    pub(crate) fn unconfirmed(&self) -> Vec<Mark> {
        let last = self.channels.iter().map(|(to, channel)| Mark { to: *to, number: channel.sent });
        last.filter(|mark| self.undelivered(*mark) > 0).collect()
    }

    /// Returns the number of unconfirmed operations up to `mark`.
    pub(crate) fn undelivered(&self, mark: Mark) -> u64 {
        let first = self.waiting.range((mark.to, 0)..=(mark.to, mark.number)).next();
        first.map_or(0, |((_, number), _)| mark.number - number + 1)
    }

    /// Returns how many operations of a delivery the shard has already, and marks the others as received.
    fn accept(&mut self, delivery: &Delivery<'_>) -> Option<usize> {
        let Delivery { from, first, ref operations, .. } = *delivery;
        let channel = self.channels.entry(from).or_default();
        let next = channel.received.map_or(first, |last| last + 1);
        let known = usize::try_from(next.checked_sub(first)?).ok()?;
        if known < operations.len() {
            channel.received = Some(first + operations.len() as u64 - 1);
            self.changed_channels.insert(from);
        }
        Some(known)
    }

    /// Returns whether the leader may have to act since the last call.
    pub(crate) fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news) && !self.waiting.is_empty()
    }

    /// Restores an operation from its row.
    fn read(&mut self, key: i64, r: &mut RowReader<'_>) -> Result<(), Malformed> {
        let operation = r.maybe_bytes()?.ok_or(Malformed)?;
        self.restore_operation(place_of(key)?, operation.into());
        Ok(())
    }

    /// Restores the numbers of a shard from their row.
    fn read_channel(&mut self, key: i64, r: &mut RowReader<'_>) -> Result<(), Malformed> {
        let (shard, channel) = Channel::read(key, r)?;
        self.channels.insert(shard, channel);
        Ok(())
    }

    /// Returns the encoded operations of a delivery that are new to this shard. The caller must apply them.
    pub(crate) fn apply<'a>(
        &mut self,
        op: &'a OutboxOp<'_>,
        ctx: &mut Context<'_>,
    ) -> Result<&'a [&'a [u8]], Rejection> {
        match op {
            OutboxOp::Confirm { by, last } => {
                self.confirm(*by, *last);
                ctx.wake(confirmation_by(*by));
                Ok(&[])
            }
            OutboxOp::Deliver(delivery) => {
                let known = if delivery.incarnation == ctx.ids.incarnation() { self.accept(delivery) } else { None };
                let known = known.ok_or(Rejection::RecordChanged)?;
                Ok(delivery.operations.get(known..).unwrap_or_default())
            }
        }
    }

    /// Returns what the leader must propose: a delivery for each receiver.
    pub(crate) fn dispatches(&self, ids: &TaskIds) -> Vec<Dispatch> {
        let mut dispatches = Vec::new();
        let mut next = self.waiting.first_key_value();
        while let Some((&(to, first), _)) = next {
            let mut bytes = 0;
            let has_room = |operation: &&[u8]| {
                let has_room = bytes < BYTES_MAX;
                bytes += operation.len();
                has_room
            };
            let of_shard = self.waiting.range((to, first)..=(to, u64::MAX)).map(|(_, operation)| &**operation);
            let operations: Vec<&[u8]> = of_shard.take(OPERATIONS_MAX).take_while(has_room).collect();
            let last = first + operations.len() as u64 - 1;
            let delivery = Delivery { from: ids.shard, incarnation: ids.incarnation(), first, operations };
            let operation = codec::encoded(&Op::Outbox(OutboxOp::Deliver(delivery)));
            let confirmation = codec::encoded(&Op::Outbox(OutboxOp::Confirm { by: to, last }));
            dispatches.push(Dispatch { to, operation, confirmation });
            next = self.waiting.range((ShardId(to.0 + 1), 0)..).next();
        }
        dispatches
    }
}

/// Returns the channels in a checkpoint.
pub(crate) fn saved_channels(rows: &mut dyn RowSource) -> Result<Channels, Unreadable> {
    let mut channels = Channels::new();
    rows.for_each(CHANNELS, &mut |_, key, row| {
        let (shard, channel) = Channel::read(key, &mut row.reader())?;
        channels.insert(shard, channel.summary());
        Ok(())
    })?;
    Ok(channels)
}

/// Deletes the operations in a checkpoint that their receivers have applied.
pub(crate) fn drop_delivered(
    rows: &mut dyn RowSource,
    delivered: &Delivered,
    changes: &mut Changes,
) -> Result<(), Unreadable> {
    rows.for_each(OUTBOX, &mut |_, key, _| {
        let (to, number) = place_of(key)?;
        if delivered.get(&to).is_some_and(|last| number <= *last) {
            changes.delete(OUTBOX, 0, key);
        }
        Ok(())
    })
}

/// Changes the row of a channel for a new incarnation. During an upgrade, members of different versions do this for the
/// same backup, so `received` and `sent` must get the same values in all versions.
fn renew_channel(key: i64, r: &mut RowReader<'_>, changes: &mut Changes) -> Result<(), Malformed> {
    let (shard, Channel { sent, .. }) = Channel::read(key, r)?;
    Channel { sent, received: None, confirmed: None }.put(shard, changes);
    Ok(())
}

impl Feature for Outbox {
    fn is_untouched(&self) -> bool {
        self.waiting.is_empty()
    }

    fn save(&mut self, changes: &mut Changes, _: &mut ShardRow) {
        for place in std::mem::take(&mut self.changed) {
            let key = (i64::from(place.0.0) << NUMBER_BITS) | place.1 as i64;
            match self.waiting.get(&place) {
                Some(operation) => changes.put(OUTBOX, 0, key, |row| row.value(Value::Blob(operation))),
                None => changes.delete(OUTBOX, 0, key),
            }
        }
        for shard in std::mem::take(&mut self.changed_channels) {
            self.channels[&shard].put(shard, changes);
        }
    }

    fn restore(&mut self, rows: &mut dyn RowSource, _: &TaskIds) -> Result<(), Unreadable> {
        rows.for_each(CHANNELS, &mut |_, key, row| self.read_channel(key, &mut row.reader()))?;
        rows.for_each(OUTBOX, &mut |_, key, row| self.read(key, &mut row.reader()))
    }

    fn renew(&self, rows: &mut dyn RowSource, changes: &mut Changes) -> Result<(), Unreadable> {
        rows.for_each(CHANNELS, &mut |_, key, row| renew_channel(key, &mut row.reader(), changes))
    }
}
