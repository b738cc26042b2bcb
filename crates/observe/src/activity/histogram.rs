//! Histograms of durations. Each step is at most a quarter longer than the one before. The steps are part of the format
//! of the charts' file.

use base::Millis;
use base::codec::{Malformed, Reader, Write};

/// Number of steps: 0 ms to 99 days.
const STEPS: u8 = 128;

/// A histogram of durations. Only steps that contain a duration take memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Histogram {
    /// Steps with their counts, ascending.
    steps: Vec<(u8, u64)>,
}

impl Histogram {
    pub(crate) fn record(&mut self, time: Millis, count: u64) {
        self.add_to(step_of(time.0), count);
    }

    pub(crate) fn add(&mut self, other: &Histogram) {
        other.steps.iter().for_each(|(step, count)| self.add_to(*step, *count));
    }

    fn add_to(&mut self, step: u8, count: u64) {
        match self.steps.binary_search_by_key(&step, |(step, _)| *step) {
            Ok(place) => self.steps[place].1 += count,
            Err(place) => self.steps.insert(place, (step, count)),
        }
    }

    /// The time within which this share of the tasks waited or ran, in milliseconds. `None`: there were no tasks.
    pub(crate) fn percentile(&self, percent: u64) -> Option<u64> {
        let total: u64 = self.steps.iter().map(|(_, count)| count).sum();
        let rank = (total * percent).div_ceil(100);
        let mut below = 0;
        let (step, _) = self.steps.iter().find(|(_, count)| {
            below += count;
            below >= rank
        })?;
        Some((first_of(*step) + first_of(step + 1) - 1) / 2)
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.put_varint(self.steps.len() as u64);
        for (step, count) in &self.steps {
            out.put_u8(*step);
            out.put_varint(*count);
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Histogram, Malformed> {
        let mut histogram = Histogram::default();
        for _ in 0..reader.varint()? {
            let step = Some(reader.u8()?).filter(|step| *step < STEPS).ok_or(Malformed)?;
            histogram.add_to(step, reader.varint()?);
        }
        Ok(histogram)
    }
}

/// The step that contains a time: four steps for each power of two.
fn step_of(ms: u64) -> u8 {
    if ms < 4 {
        return ms as u8;
    }
    let power = ms.ilog2() as u8;
    let quarter = (ms >> (power - 2)) as u8 & 3;
    ((power - 1) * 4 + quarter).min(STEPS - 1)
}

/// The shortest time of a step.
fn first_of(step: u8) -> u64 {
    let step = u64::from(step);
    if step < 4 { step } else { (4 + step % 4) << (step / 4 - 1) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a percentile differs by at most an eighth from the exact one, for times from 0 to 49 days.
    #[test]
    fn percentiles_are_close() {
        for step in 0..STEPS {
            assert_eq!(step_of(first_of(step)), step);
            assert_eq!(step_of(first_of(step + 1) - 1), step);
        }
        assert_eq!(step_of(u64::MAX), STEPS - 1);
        for ms in [0, 1, 3, 5, 17, 999, 60_000, 86_400_000, u64::from(u32::MAX)] {
            let mut histogram = Histogram::default();
            histogram.record(Millis(ms), 1);
            let shown = histogram.percentile(50).expect("there is one");
            assert!(shown.abs_diff(ms) * 8 <= ms, "{ms} is shown as {shown}");
        }
        assert_eq!(Histogram::default().percentile(50), None);
        let mut histogram = Histogram::default();
        (0..100).rev().for_each(|number| histogram.record(Millis(if number < 95 { 1 } else { 3 }), 1));
        assert_eq!([50, 95, 99].map(|percent| histogram.percentile(percent)), [Some(1), Some(1), Some(3)]);
    }
}
