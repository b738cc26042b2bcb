//! The figures of one interval, and their bytes in the file (docs/internals/data-directory.md).

use base::codec::{Malformed, Reader, Write};

use crate::activity::{Activity, Backlog, Histogram};

/// The figures of one interval.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Point {
    /// For how long the node observed the interval, in milliseconds. Only the series of all tenants stores it.
    pub observed_ms: u64,
    /// What happened in that time.
    pub activity: Activity,
    /// The highest number of tasks in each state. In the tier `DayByMinute`: the tasks at the end.
    pub backlog: Option<Backlog>,
}

impl Point {
    /// Adds what was observed later.
    pub(super) fn add(&mut self, later: &Point) {
        self.observed_ms += later.observed_ms;
        self.activity.add(&later.activity);
        if let Some(backlog) = &later.backlog {
            self.raise_backlog(backlog);
        }
    }

    /// Keeps the higher number of tasks in each state.
    pub(super) fn raise_backlog(&mut self, seen: &Backlog) {
        for (highest, count) in self.backlog.get_or_insert_default().tasks.iter_mut().zip(seen.tasks) {
            *highest = count.max(*highest);
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_varint(self.observed_ms);
        self.activity.events.iter().for_each(|count| out.put_varint(*count));
        self.activity.waited.encode(&mut out);
        self.activity.ran.encode(&mut out);
        if let Some(backlog) = &self.backlog {
            backlog.tasks.iter().for_each(|count| out.put_varint(*count));
            out.put_varint(backlog.ready_queues);
            out.put_varint(backlog.oldest_ready.unwrap_or(0));
        }
        out
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Point, Malformed> {
        let mut reader = Reader::new(bytes);
        let observed_ms = reader.varint()?;
        let events = numbers(&mut reader)?;
        let activity =
            Activity { events, waited: Histogram::decode(&mut reader)?, ran: Histogram::decode(&mut reader)? };
        let mut backlog = None;
        if !reader.is_empty() {
            let (tasks, [ready_queues, oldest]) = (numbers(&mut reader)?, numbers(&mut reader)?);
            backlog = Some(Backlog { tasks, ready_queues, oldest_ready: (oldest > 0).then_some(oldest) });
        }
        reader.finish()?;
        Ok(Point { observed_ms, activity, backlog })
    }
}

fn numbers<const N: usize>(reader: &mut Reader<'_>) -> Result<[u64; N], Malformed> {
    let mut numbers = [0; N];
    for number in &mut numbers {
        *number = reader.varint()?;
    }
    Ok(numbers)
}

#[cfg(test)]
mod tests {
    use base::Millis;

    use super::*;

    /// Goal: the bytes of format 1 keep their meaning, and incomplete ones are refused.
    #[test]
    fn the_format_is_fixed() {
        let mut activity = Activity { events: [1, 2, 3, 4, 5, 6, 7, 8], ..Activity::default() };
        [2, 2, 1_000].into_iter().for_each(|ms| activity.waited.record(Millis(ms), 1));
        let backlog = Backlog { tasks: [9, 10, 11, 12, 13], ready_queues: 14, oldest_ready: Some(15) };
        let point = Point { observed_ms: 300, activity, backlog: Some(backlog) };
        let bytes = [0xac, 2, 1, 2, 3, 4, 5, 6, 7, 8, 2, 2, 2, 35, 1, 0, 9, 10, 11, 12, 13, 14, 15];
        assert_eq!(point.encode(), bytes);
        assert_eq!(Point::decode(&bytes), Ok(point.clone()));
        assert_eq!(Point::decode(&bytes[..16]), Ok(Point { backlog: None, ..point }));
        assert!((0..bytes.len()).filter(|length| *length != 16).all(|length| Point::decode(&bytes[..length]).is_err()));
    }
}
