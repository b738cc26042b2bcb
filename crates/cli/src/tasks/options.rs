//! The options of new tasks, which `codeq task create` and `codeq schedule set` share.

use std::time::Duration;

use clap::Args;
use client::{NewTask, TopicBackoff};

use crate::duration::seconds;

/// Options of new tasks, also of those that a schedule creates.
#[derive(Args)]
pub(crate) struct TaskOptionArgs {
    /// Priority, 0 to 9. Tasks with priority 9 are claimed first.
    #[arg(long, value_parser = clap::value_parser!(u8).range(0..=9))]
    priority: Option<u8>,
    /// Maximum number of attempts.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    max_attempts: Option<u32>,
    /// URL that receives the result.
    #[arg(long, value_name = "URL")]
    webhook: Option<String>,
    /// Growth of the delay between attempts. Default: the backoff of the queue.
    #[arg(
        long,
        value_name = "NAME",
        value_parser = ["fixed", "linear", "exponential", "exp_equal_jitter", "exp_full_jitter"]
    )]
    backoff: Option<String>,
    /// Delay after the first failed attempt.
    #[arg(long, value_parser = crate::duration::duration)]
    backoff_base: Option<Duration>,
    /// Maximum delay between attempts.
    #[arg(long, value_parser = crate::duration::duration)]
    backoff_max: Option<Duration>,
    /// Cancel the task if no worker has it after this time.
    #[arg(long, value_parser = crate::duration::duration)]
    pub(super) expires_in: Option<Duration>,
    /// Maximum duration of an attempt, from 1s.
    #[arg(long, value_parser = crate::duration::duration)]
    attempt_timeout: Option<Duration>,
    /// Ordering key. Tasks of the queue with the same key run one after the other.
    #[arg(long, value_name = "KEY")]
    pub(super) ordering_key: Option<String>,
    /// Fairness key, for example a customer. The keys of the queue take turns.
    #[arg(long, value_name = "KEY")]
    fairness_key: Option<String>,
    /// Label, for example region:eu; can be repeated.
    #[arg(long = "label", value_name = "NAME:VALUE", value_parser = label)]
    labels: Vec<(String, String)>,
}

/// Parses a label.
fn label(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once(':').filter(|(name, value)| !name.is_empty() && !value.is_empty());
    let (name, value) = pair.ok_or("expected a name and a value, for example region:eu")?;
    Ok((name.into(), value.into()))
}

impl TaskOptionArgs {
    /// Adds the options to a task.
    pub(crate) fn add_to(&self, mut task: NewTask) -> NewTask {
        if let Some(priority) = self.priority {
            task = task.priority(priority);
        }
        if let Some(attempts) = self.max_attempts {
            task = task.max_attempts(attempts);
        }
        if let Some(url) = &self.webhook {
            task = task.webhook(url);
        }
        if self.backoff.is_some() || self.backoff_base.is_some() || self.backoff_max.is_some() {
            let length = |length: Option<Duration>| length.map(seconds).unwrap_or_default();
            let (base_seconds, max_seconds) = (length(self.backoff_base), length(self.backoff_max));
            let policy = self.backoff.clone().unwrap_or_default();
            task = task.retry(TopicBackoff { policy, base_seconds, max_seconds });
        }
        if let Some(length) = self.expires_in {
            task = task.expires_in(length);
        }
        if let Some(longest) = self.attempt_timeout {
            task = task.attempt_timeout(longest);
        }
        if let Some(key) = &self.ordering_key {
            task = task.ordering_key(key);
        }
        if let Some(key) = &self.fairness_key {
            task = task.fairness_key(key);
        }
        self.labels.iter().fold(task, |task, (name, value)| task.label(name, value))
    }
}
