//! `codeq queue policy`: the policies of queues.

use std::num::NonZero;
use std::process::ExitCode;
use std::time::Duration;

use api::Code;
use api::v1::Topic;
use clap::{Args, Subcommand};
use client::{AnyRequest, Client, path_segment};
use serde_json::Value;

use crate::duration::seconds;
use crate::output;
use crate::output::record::{Format, Record};
use crate::output::table::{cell, cells};
use crate::remote::wording::policy_flag;
use crate::tasks::call::{CallArgs, CommandError, call, deletion};
use crate::tasks::limit::{Limit, limit};
use crate::tasks::list::{List, PageArgs};
use crate::tasks::rate::{RateOptions, interval};
use crate::tasks::spelling::{warn_if_similar, warn_if_unknown};

const POLICIES: &str = "/v1/codeq/admin/topics";

#[derive(Subcommand)]
pub(crate) enum PolicyCommand {
    /// Set the policy of a queue. Options that you omit keep their values. `none` removes a limit, and a duration of 0
    /// returns to the setting of the server.
    #[command(after_help = "Examples:\n  \
        codeq queue policy set mail --max-in-flight 10\n  \
        codeq queue policy set mail --claims-per-minute 600 --claim-burst 20\n  \
        codeq queue policy set mail --max-attempts 8 --backoff exponential --backoff-max 10m")]
    Set(Box<SetArgs>),
    /// Show the policy of a queue.
    #[command(alias = "show", after_help = "Example:\n  codeq queue policy get mail")]
    Get(PolicyArgs),
    /// List the queues that have a policy.
    #[command(after_help = "Example:\n  codeq queue policy list")]
    List(ListArgs),
    /// Delete the policy of a queue. Its tasks stay, and the settings of the server apply to them.
    #[command(after_help = "Example:\n  codeq queue policy delete mail")]
    Delete(PolicyArgs),
}

#[derive(Args)]
pub(crate) struct PolicyArgs {
    /// Queue name.
    #[arg(value_name = "QUEUE")]
    name: String,
    #[command(flatten)]
    call: CallArgs,
}

#[derive(Args)]
pub(crate) struct ListArgs {
    /// Only queues whose names start with this prefix.
    #[arg(long, default_value = "")]
    prefix: String,
    #[command(flatten)]
    page: PageArgs,
    #[command(flatten)]
    call: CallArgs,
}

#[derive(Args)]
pub(crate) struct SetArgs {
    /// Maximum number of leased tasks at one time.
    #[arg(long, value_name = "N|none", value_parser = limit)]
    max_in_flight: Option<Limit>,
    /// Maximum number of leased tasks with the same fairness key at one time.
    #[arg(long, value_name = "N|none", value_parser = limit)]
    max_in_flight_per_key: Option<Limit>,
    /// Number of tasks with the same fairness key that can start in a minute, on average.
    #[arg(long, value_name = "N|none", value_parser = limit)]
    claims_per_minute_per_key: Option<Limit>,
    /// Average time between two starts with the same fairness key, instead of --claims-per-minute-per-key.
    #[arg(long, value_name = "DURATION|none", value_parser = interval, conflicts_with = "claims_per_minute_per_key")]
    claim_interval_per_key: Option<Limit>,
    /// Number of tasks with the same fairness key that can start at once after a quiet time. Default: the starts of
    /// one second.
    #[arg(long, value_name = "N|none", value_parser = limit)]
    claim_burst_per_key: Option<Limit>,
    /// Weight of a fairness key, 1 to 100, for example acme:5; can be repeated. Replaces all weights.
    #[arg(long = "fairness-weight", value_name = "KEY:N", value_parser = weight)]
    fairness_weights: Vec<(String, i64)>,
    /// Maximum number of workers that hold tasks at one time.
    #[arg(long, value_name = "N|none", value_parser = limit)]
    max_consumers: Option<Limit>,
    /// Number of tasks that can start in a minute, on average.
    #[arg(long, value_name = "N|none", value_parser = limit)]
    claims_per_minute: Option<Limit>,
    /// Average time between two starts, for example 10m, instead of --claims-per-minute.
    #[arg(long, value_name = "DURATION|none", value_parser = interval, conflicts_with = "claims_per_minute")]
    claim_interval: Option<Limit>,
    /// Number of tasks that can start at once after a quiet time. Default: the starts of one second.
    #[arg(long, value_name = "N|none", value_parser = limit)]
    claim_burst: Option<Limit>,
    /// Maximum number of ready and delayed tasks. The server refuses further ones.
    #[arg(long, value_name = "N|none", value_parser = limit)]
    max_pending: Option<Limit>,
    /// Maximum number of ready and delayed tasks with the same fairness key. The server refuses its further ones.
    #[arg(long, value_name = "N|none", value_parser = limit)]
    max_pending_per_key: Option<Limit>,
    /// Maximum size of a payload in bytes.
    #[arg(long, value_name = "N|none", value_parser = limit)]
    max_payload_bytes: Option<Limit>,
    /// Priorities that tasks can have, for example 0,5,9. A new task gets the highest one that is not above its own.
    #[arg(long, value_name = "N,…", value_delimiter = ',')]
    priority_tiers: Option<Vec<i64>>,
    /// Maximum number of attempts, 1 to 100: the default for new tasks, and the most that they can have.
    #[arg(long, value_name = "N|none", value_parser = limit)]
    max_attempts: Option<Limit>,
    /// Growth of the delay between attempts: fixed, linear, exponential, exp_equal_jitter or exp_full_jitter.
    #[arg(long, value_name = "POLICY")]
    backoff: Option<String>,
    /// Delay after the first failed attempt.
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::duration)]
    backoff_base: Option<Duration>,
    /// Maximum delay between attempts. Default: that of the server, or --backoff-base if that is longer.
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::duration)]
    backoff_max: Option<Duration>,
    /// Lease duration if a claim requests none.
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::duration)]
    lease: Option<Duration>,
    /// Minimum lease duration.
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::duration)]
    lease_min: Option<Duration>,
    /// Maximum lease duration.
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::duration)]
    lease_max: Option<Duration>,
    /// Maximum duration of an attempt, including extensions of its lease.
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::duration)]
    max_run: Option<Duration>,
    /// Label of the queue's dead letters.
    #[arg(long, value_name = "NAME")]
    dead_letter_label: Option<String>,
    /// Time that ended tasks are kept, in whole seconds.
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::duration)]
    retention: Option<Duration>,
    /// Time that completed tasks are kept.
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::duration)]
    retention_completed: Option<Duration>,
    /// Time that failed and cancelled tasks are kept.
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::duration)]
    retention_failed: Option<Duration>,
    /// Time that dead letters are kept.
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::duration)]
    retention_dead: Option<Duration>,
    /// Time that idempotency keys remain bound, at least 1m.
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::duration)]
    idempotency_window: Option<Duration>,
    /// Spread the queue over all shards, without exact order. `false` or a limit returns it to one shard.
    #[arg(long, value_name = "true|false", hide_possible_values = true)]
    spread: Option<bool>,
    #[command(flatten)]
    target: PolicyArgs,
}

/// Parses the weight of a key.
fn weight(text: &str) -> Result<(String, i64), String> {
    let pair = text.rsplit_once(':').and_then(|(key, weight)| Some((key.to_owned(), weight.parse().ok()?)));
    pair.ok_or_else(|| "expected a key and a number, for example acme:5".into())
}

pub(crate) fn run(command: &PolicyCommand) -> ExitCode {
    match command {
        PolicyCommand::Set(args) => call(&args.target.call.endpoint, |client| set(client, args)),
        PolicyCommand::Get(target) => call(&target.call.endpoint, |client| async move {
            warn_if_unknown(&client, &target.name).await;
            target.call.print_as(&client.send(AnyRequest::get(&target.path())).await?, describe)
        }),
        PolicyCommand::List(args) => call(&args.call.endpoint, |client| list(client, args)),
        PolicyCommand::Delete(target) => deletion(
            &target.call.endpoint,
            Some(format!("the policy of the queue {}", target.name)),
            |client| async move {
                warn_if_unknown(&client, &target.name).await;
                Ok(client.delete_topic(&target.name).await?)
            },
        ),
    }
}

impl PolicyArgs {
    fn path(&self) -> String {
        format!("{POLICIES}/{}", path_segment(&self.name))
    }
}

async fn set(client: Client, args: &SetArgs) -> Result<(), CommandError> {
    let target = &args.target;
    warn_if_similar(&client, &target.name).await;
    let known: Option<Topic> = match client.send(AnyRequest::get(&target.path())).await {
        Err(error) if error.is(Code::TopicNotFound) => None,
        response => Some(response?.json()?),
    };
    let version = known.as_ref().map_or(0, |known| known.version);
    let mut policy = known.map(|known| known.policy).unwrap_or_default();
    args.apply(&mut policy)?;
    policy.spread = args.spread.or(policy.spread);
    let body = serde_json::to_vec(&policy).map_err(anyhow::Error::from)?;
    // With the version, a change that someone else makes at the same time is not lost.
    let request = AnyRequest::put(&target.path()).body(body).header("if-match", &version.to_string());
    target.call.print_as(&client.send(request).await?, describe)
}

async fn list(client: Client, args: &ListArgs) -> Result<(), CommandError> {
    let header = [
        "QUEUE",
        "VERSION",
        "IN FLIGHT",
        "RATE",
        "IN FLIGHT/KEY",
        "RATE/KEY",
        "CONSUMERS",
        "PENDING",
        "ATTEMPTS",
        "PENDING/KEY",
    ];
    let row = |Topic { topic_name, version, policy, .. }: &Topic| {
        let limits = &policy.limits;
        cells![
            topic_name,
            version,
            limits.max_in_flight,
            rate_cell(limits.claims_per_minute, limits.claim_interval_seconds),
            limits.max_in_flight_per_key,
            rate_cell(limits.claims_per_minute_per_key, limits.claim_interval_seconds_per_key),
            NonZero::new(policy.max_consumers),
            limits.max_pending,
            NonZero::new(policy.max_attempts),
            limits.max_pending_per_key,
        ]
    };
    let query = vec![("prefix", args.prefix.clone())];
    let list = List { path: POLICIES, query, member: "topics", header: &header, limit: args.page.limit };
    list.print(&client, args.call.format(), row).await?;
    if args.call.format() == Format::Table {
        let page: Value = client.send(AnyRequest::get(&format!("{POLICIES}?limit=1"))).await?.json()?;
        if let Some(limits) = page.get("tenantLimits") {
            output::note(&format!("all queues together have the limits {limits}"));
        }
    }
    Ok(())
}

fn rate_cell(per_minute: Option<i64>, interval_seconds: Option<i64>) -> String {
    match (per_minute, interval_seconds) {
        (Some(starts), _) => format!("{starts}/min"),
        (None, Some(seconds)) => format!("1/{seconds}s"),
        (None, None) => "-".into(),
    }
}

/// A policy as a table, with a line for each option of `codeq queue policy set` that it has. It walks the JSON,
/// so that it also shows the options of later versions.
fn describe(item: &Value) -> String {
    let mut record = Record::default();
    record.push("queue", cell(&item["topicName"]));
    add_options(&mut record, "", &item["policy"]);
    for name in ["version", "updatedAt"] {
        record.push(name, cell(&item[name]));
    }
    record.to_text()
}

fn add_options(record: &mut Record, prefix: &str, object: &Value) {
    for (name, value) in object.as_object().into_iter().flatten() {
        let path = format!("{prefix}{name}");
        if path == "fairnessWeights" {
            let weights = value.as_object().into_iter().flatten();
            weights.for_each(|(key, weight)| record.push("fairness-weight", format!("{key}:{weight}")));
        } else if value.is_object() {
            add_options(record, &format!("{path}."), value);
        } else {
            let unit = if name.contains("Seconds") { "s" } else { "" };
            record.push(policy_flag(&path).unwrap_or(&path), cell(value) + unit);
        }
    }
}

impl SetArgs {
    /// Changes the fields whose options were given.
    fn apply(&self, policy: &mut api::v1::TopicPolicy) -> anyhow::Result<()> {
        fn put<T: Clone>(field: &mut T, given: Option<&T>) {
            if let Some(given) = given {
                field.clone_from(given);
            }
        }
        let whole = |given: Option<Duration>| given.map(|length| length.as_secs_f64().ceil() as i64);
        let api::v1::TopicPolicy { retention, backoff, lease, limits, .. } = policy;
        put(&mut limits.max_in_flight, self.max_in_flight.as_ref());
        put(&mut limits.max_in_flight_per_key, self.max_in_flight_per_key.as_ref());
        let (per_minute, interval, burst) = (self.claims_per_minute, self.claim_interval, self.claim_burst);
        let rate = [&mut limits.claims_per_minute, &mut limits.claim_interval_seconds, &mut limits.claim_burst];
        RateOptions { per_minute, interval, burst, suffix: "" }.apply(rate)?;
        let per_key = RateOptions {
            per_minute: self.claims_per_minute_per_key,
            interval: self.claim_interval_per_key,
            burst: self.claim_burst_per_key,
            suffix: "-per-key",
        };
        per_key.apply([
            &mut limits.claims_per_minute_per_key,
            &mut limits.claim_interval_seconds_per_key,
            &mut limits.claim_burst_per_key,
        ])?;
        put(&mut limits.max_pending, self.max_pending.as_ref());
        put(&mut limits.max_pending_per_key, self.max_pending_per_key.as_ref());
        put(&mut limits.max_payload_bytes, self.max_payload_bytes.as_ref());
        put(&mut backoff.policy, self.backoff.as_ref());
        put(&mut backoff.base_seconds, self.backoff_base.map(seconds).as_ref());
        put(&mut backoff.max_seconds, self.backoff_max.map(seconds).as_ref());
        put(&mut lease.default_seconds, self.lease.map(seconds).as_ref());
        put(&mut lease.min_seconds, self.lease_min.map(seconds).as_ref());
        put(&mut lease.max_seconds, self.lease_max.map(seconds).as_ref());
        put(&mut retention.completed_seconds, whole(self.retention_completed).as_ref());
        put(&mut retention.failed_seconds, whole(self.retention_failed).as_ref());
        put(&mut retention.dead_lettered_seconds, whole(self.retention_dead).as_ref());
        if !self.fairness_weights.is_empty() {
            policy.fairness_weights = self.fairness_weights.iter().cloned().collect();
        }
        put(&mut policy.retention_seconds, whole(self.retention).as_ref());
        put(&mut policy.max_consumers, self.max_consumers.map(Option::unwrap_or_default).as_ref());
        put(&mut policy.priority_tiers, self.priority_tiers.as_ref());
        put(&mut policy.max_attempts, self.max_attempts.map(Option::unwrap_or_default).as_ref());
        put(&mut policy.dead_letter_topic_ref, self.dead_letter_label.as_ref());
        put(&mut policy.max_run_seconds, self.max_run.map(seconds).as_ref());
        put(&mut policy.idempotency_window_seconds, self.idempotency_window.map(seconds).as_ref());
        Ok(())
    }
}
