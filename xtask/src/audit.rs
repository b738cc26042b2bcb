//! `cargo xtask audit`: checks that each advisory that deny.toml ignores is reviewed in time. The exceptions of
//! `cargo deny` never expire.

use anyhow::{Context, Result, anyhow, bail, ensure};
use serde::Deserialize;
use time::macros::format_description;
use time::{Date, OffsetDateTime};

use crate::repository::root;

/// Maximum number of days between two reviews of an exception.
const REVIEW_DAYS: i64 = 90;

#[derive(Deserialize)]
struct Deny {
    advisories: Advisories,
}

#[derive(Deserialize)]
struct Advisories {
    ignore: Vec<Exception>,
}

/// An ignored advisory.
#[derive(Deserialize)]
pub(crate) struct Exception {
    id: String,
    reason: String,
}

/// Compares the review date of each exception with the present date.
///
/// # Errors
/// Fails if a review is overdue, or too far ahead.
pub(crate) fn run() -> Result<()> {
    let exceptions = exceptions(&std::fs::read_to_string(root().join("deny.toml"))?)?;
    let today = OffsetDateTime::now_utc().date();
    let errors = exceptions.iter().filter_map(|exception| exception.check_review(today).err());
    let errors: Vec<String> = errors.map(|error| error.to_string()).collect();
    ensure!(errors.is_empty(), "review these exceptions in deny.toml, and set new dates:\n{}", errors.join("\n"));
    println!("no review of the {} exceptions is due", exceptions.len());
    Ok(())
}

/// Returns the exceptions in the text of deny.toml.
pub(crate) fn exceptions(text: &str) -> Result<Vec<Exception>> {
    Ok(toml::from_str::<Deny>(text).context("cannot read the ignored advisories")?.advisories.ignore)
}

impl Exception {
    /// Returns the last day for the next review.
    ///
    /// # Errors
    /// Fails if the reason lacks one of its parts.
    pub(crate) fn review_date(&self) -> Result<Date> {
        let Exception { id, reason } = self;
        for part in ["Kept true by:", "Owner:", "Review by:", "Exit:"] {
            ensure!(reason.contains(part), "{id}: its reason has no `{part}`");
        }
        let date = reason.split("Review by:").nth(1).and_then(|rest| rest.split_whitespace().next());
        let date = date.unwrap_or_default().trim_end_matches('.');
        Date::parse(date, format_description!("[year]-[month]-[day]"))
            .map_err(|_| anyhow!("{id}: `{date}` is not a valid date"))
    }

    fn check_review(&self, today: Date) -> Result<()> {
        let review = self.review_date()?;
        match (review - today).whole_days() {
            ..0 => bail!("{}: its review was due on {review}", self.id),
            0..=REVIEW_DAYS => Ok(()),
            days => bail!("{}: its review is due in {days} days, more than {REVIEW_DAYS}", self.id),
        }
    }
}

#[cfg(test)]
mod tests {
    use time::macros::date;

    use super::*;

    #[test]
    fn a_review_is_due_within_90_days() {
        let is_in_time = |day: &str| {
            let reason = format!("It is fine. Kept true by: a rule. Owner: us. Review by: {day}. Exit: soon.");
            Exception { id: "RUSTSEC-1".into(), reason }.check_review(date!(2026 - 11 - 21)).is_ok()
        };
        assert_eq!(
            ["2026-11-20", "2026-11-21", "2027-02-19", "2027-02-20"].map(is_in_time),
            [false, true, true, false]
        );
    }
}
