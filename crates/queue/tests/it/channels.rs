//! Goal: a reader gets each message of its channel, or learns of a gap.

use queue::channels::{KEPT_BYTES_MAX, KEPT_FOR, MESSAGE_BYTES_MAX, MessagesOf};
use queue::{Answer, Op, Query};

use crate::support::Shard;

/// Returns the number of messages, where the reader continues, and whether there is a gap.
fn read(shard: &Shard, tenant: &str, channel: &str, after: u64) -> (usize, u64, bool) {
    let of = MessagesOf { tenant: tenant.into(), channel: channel.into(), after: Some(after) };
    let (Answer::Messages(page), wait) = shard.query(&Query::Messages(of)) else { panic!("asked for messages") };
    assert_eq!(wait.is_some(), page.messages.is_empty() && !page.has_gap);
    (page.messages.len(), page.next, page.has_gap)
}

#[test]
fn a_busy_tenant_loses_only_its_own_messages() {
    let (mut shard, large) = (Shard::new(0), vec![b'1'; MESSAGE_BYTES_MAX]);
    shard.apply(&Op::Publish { tenant: "quiet", channel: "events", message: b"1" });
    for _ in 0..KEPT_BYTES_MAX / MESSAGE_BYTES_MAX {
        shard.apply(&Op::Publish { tenant: "busy", channel: "events", message: &large });
    }
    assert_eq!(read(&shard, "quiet", "events", 0), (1, 5, false));
    assert_eq!(read(&shard, "busy", "events", 0), (1, 3, true));
    assert_eq!(read(&shard, "busy", "events", 3), (1, 4, false));
    assert_eq!(read(&shard, "busy", "control", 0), (0, 5, false));
}

#[test]
fn age_a_restart_and_a_restore_leave_a_gap() {
    let (mut shard, publish) = (Shard::new(0), Op::Publish { tenant: "acme", channel: "c", message: b"1" });
    shard.apply(&publish);
    shard.advance(KEPT_FOR);
    shard.apply(&publish);
    assert_eq!([0, 1].map(|after| read(&shard, "acme", "c", after)), [(1, 2, true), (1, 2, false)]);
    shard.restart();
    assert_eq!([1, 2, 3].map(|after| read(&shard, "acme", "c", after)), [(0, 2, true), (0, 2, false), (0, 2, true)]);
}
