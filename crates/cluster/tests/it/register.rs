//! A minimal state machine for the tests: a list of lines in the order in which they were written. The lines
//! `send SHARD NUMBER` and `receive SHARD NUMBER` stand for messages between shards.

use base::channel::{Channels, Delivered};
use base::codec::Malformed;
use base::machine::{Effects, EntryInfo, ShardInfo, StateMachine, UnknownOperation, WaitKey};
use base::rows::{Changes, Column, RowSource, Schema, Table, Unreadable};
use base::{LeaseTime, ScheduleTime, ShardId, Stamps};

use crate::memory::Counted;

#[derive(Default)]
pub(crate) struct Register {
    /// Set by a line that names a census.
    counted: Option<Counted>,
    lines: Vec<String>,
    stamps: Stamps,
    saved: usize,
    frozen: Option<(usize, usize)>,
}

const LINES: u8 = 0;
const CLOCKS: u8 = 1;

const TABLES: &[Table] = &[
    Table { name: "lines", sliced: false, columns: &[Column { name: "line", kind: "TEXT" }], indexes: &[] },
    Table {
        name: "clocks",
        sliced: false,
        columns: &[Column { name: "lease", kind: "INTEGER" }, Column { name: "schedule", kind: "INTEGER" }],
        indexes: &[],
    },
];

/// Parses a line about a message: the verb, the other shard and the message's number.
fn message(line: &str) -> Option<(&str, ShardId, u64)> {
    let mut words = line.split(' ');
    Some((words.next()?, ShardId(words.next()?.parse().ok()?), words.next()?.parse().ok()?))
}

impl Register {
    fn read(rows: &mut dyn RowSource) -> Result<Register, Unreadable> {
        let mut register = Register::default();
        rows.for_each(LINES, &mut |_, _, row| {
            register.lines.push(row.reader().text()?.into());
            Ok(())
        })?;
        rows.for_each(CLOCKS, &mut |_, _, row| {
            let mut row = row.reader();
            register.stamps = Stamps { lease: LeaseTime(row.number()?), schedule: ScheduleTime(row.number()?) };
            Ok(())
        })?;
        register.saved = register.lines.len();
        Ok(register)
    }
}

impl StateMachine for Register {
    /// Number of lines after the operation.
    type Outcome = u64;
    type Query = ();
    type Answer = Vec<String>;
    type Signal = ();

    fn schema() -> Schema {
        Schema { tables: TABLES, views: &[] }
    }

    fn restore(_info: ShardInfo, rows: &mut dyn RowSource) -> Result<Register, Unreadable> {
        let mut register = Register::read(rows)?;
        register.counted = register.lines.iter().find_map(|line| Counted::of(line));
        register.counted.as_ref().map_or(Ok(()), Counted::on_load)?;
        Ok(register)
    }

    fn channels(&self) -> Channels {
        let mut channels = Channels::new();
        for (verb, peer, number) in self.lines.iter().filter_map(|line| message(line)) {
            match verb {
                "send" => channels.entry(peer).or_default().sent = number,
                "receive" => channels.entry(peer).or_default().received = number,
                _ => {}
            }
        }
        channels
    }

    fn saved_channels(rows: &mut dyn RowSource) -> Result<Channels, Unreadable> {
        Ok(Register::read(rows)?.channels())
    }

    fn drop_delivered(
        rows: &mut dyn RowSource,
        delivered: &Delivered,
        changes: &mut Changes,
    ) -> Result<(), Unreadable> {
        rows.for_each(LINES, &mut |_, key, row| {
            if let Some(("send", to, number)) = message(row.reader().text()?)
                && number <= delivered[&to]
            {
                changes.delete(LINES, 0, key);
            }
            Ok(())
        })
    }

    fn stamps(&self) -> Stamps {
        self.stamps
    }

    fn begin_entry(&mut self, entry: &EntryInfo, _effects: &mut Effects<Self>) {
        self.stamps = Stamps {
            lease: self.stamps.lease.max(entry.stamps.lease),
            schedule: self.stamps.schedule.max(entry.stamps.schedule),
        };
    }

    fn apply(&mut self, operation: &[u8], _effects: &mut Effects<Self>) -> Result<u64, UnknownOperation> {
        let line = String::from_utf8_lossy(operation).into_owned();
        self.counted = self.counted.take().or_else(|| Counted::of(&line));
        self.lines.push(line);
        Ok(self.lines.len() as u64)
    }

    fn query(&self, (): &()) -> (Vec<String>, Option<WaitKey>) {
        (self.lines.clone(), None)
    }

    fn is_untouched(&self) -> bool {
        self.lines.is_empty()
    }

    fn freeze(&mut self) {
        self.frozen = Some((self.saved, self.lines.len()));
    }

    fn collect(&mut self, rows_max: usize, changes: &mut Changes) -> bool {
        let (next, end) = self.frozen.as_mut().expect("a save is in progress");
        for (place, line) in self.lines[..*end].iter().enumerate().skip(*next).take(rows_max) {
            changes.put(LINES, 0, place as i64, |row| row.text(line));
            *next += 1;
        }
        changes.put(CLOCKS, 0, 0, |row| {
            row.number(self.stamps.lease.0);
            row.number(self.stamps.schedule.0);
        });
        next == end
    }

    fn saved(&mut self) -> Box<dyn Send> {
        let (_, end) = self.frozen.take().expect("a save is in progress");
        self.saved = end;
        Box::new(())
    }

    fn encode_outcome(outcome: &u64, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(&outcome.to_le_bytes());
    }

    fn decode_outcome(bytes: &[u8]) -> Result<u64, Malformed> {
        bytes.try_into().map(u64::from_le_bytes).map_err(|_| Malformed)
    }
}
