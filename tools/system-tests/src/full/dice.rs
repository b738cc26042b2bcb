//! Draws that let a few seeds cover every range.

use base::rng::{mix, mix_all};

/// The default number of mixes. Together, they cover the range of every draw.
pub const SEEDS: u64 = 12;

/// A Latin hypercube: in each block of [`SEEDS`] seeds, the nth draw falls once into each of as many equal parts of
/// its range. So all seeds must make the same draws in the same order.
pub(super) struct Dice {
    seed: u64,
    draws: u64,
}

impl Dice {
    pub(super) fn new(seed: u64) -> Dice {
        Dice { seed, draws: 0 }
    }

    /// Draws a number whose order of magnitude is uniform.
    pub(super) fn size(&mut self, least: usize, most: usize) -> usize {
        (least as f64 * (most as f64 / least as f64).powf(self.share())).round() as usize
    }

    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[(self.share() * choices.len() as f64) as usize]
    }

    pub(super) fn one_in(&mut self, odds: u8) -> bool {
        self.share() * f64::from(odds) < 1.0
    }

    /// Draws from 0 to below 1.
    fn share(&mut self) -> f64 {
        self.draws += 1;
        let rank = |place| mix_all(&[self.seed / SEEDS, self.draws, place]);
        let own = rank(self.seed % SEEDS);
        let part = (0..SEEDS).filter(|place| rank(*place) < own).count();
        (part as f64 + (mix(own) % 1_000) as f64 / 1_000.0) / SEEDS as f64
    }
}
