//! The options that limit how fast tasks start, of a queue, of its keys, or of a tenant.

use anyhow::{Result, bail};

use crate::tasks::limit::Limit;

/// The options of one rate, as far as the user has given them.
pub(super) struct RateOptions {
    pub(super) per_minute: Option<Limit>,
    /// In seconds.
    pub(super) interval: Option<Limit>,
    pub(super) burst: Option<Limit>,
    /// The end of the names of their flags.
    pub(super) suffix: &'static str,
}

impl RateOptions {
    /// Changes a rate. Its starts per minute and its interval are two forms of one value, so each replaces the other.
    ///
    /// # Errors
    /// The options remove the rate and leave its burst.
    pub(super) fn apply(&self, [per_minute, interval, burst]: [&mut Limit; 3]) -> Result<()> {
        *burst = self.burst.unwrap_or(*burst);
        if self.per_minute.is_none() && self.interval.is_none() {
            return Ok(());
        }
        (*per_minute, *interval) = (self.per_minute.flatten(), self.interval.flatten());
        let has_rate = per_minute.is_some() || interval.is_some();
        if has_rate && burst.is_none() && self.burst.is_none() {
            // The starts of one second.
            *burst = Some(per_minute.map_or(1, |starts| (starts - 1) / 60 + 1));
        }
        if !has_rate && burst.is_some() {
            bail!("a burst needs a rate; to remove the limit, add --claim-burst{} none", self.suffix);
        }
        Ok(())
    }
}

/// Parses the interval of a rate, and returns it in seconds.
pub(super) fn interval(text: &str) -> Result<Limit, String> {
    if text.eq_ignore_ascii_case("none") {
        return Ok(None);
    }
    let length = crate::duration::duration(text)?;
    let seconds = i64::try_from(length.as_secs()).ok().filter(|seconds| *seconds > 0 && length.subsec_nanos() == 0);
    seconds.map(Some).ok_or_else(|| "expected a whole number of seconds, or none to remove the limit".into())
}
