//! `codeq topic`: the policies of queues.

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use client::{AnyRequest, QueuePolicy, path_segment};
use serde_json::Value;

use crate::duration::seconds;
use crate::output;
use crate::output::record::Format;
use crate::output::table::cell;
use crate::tasks::call::{CallArgs, CommandError, call};
use crate::tasks::list::{List, PageArgs};

const TOPICS: &str = "/v1/codeq/admin/topics";

#[derive(Subcommand)]
pub(crate) enum TopicCommand {
    /// Set the policy of a queue. Options that you omit keep their values. `none` removes a limit, and a duration of 0
    /// returns to the setting of the server.
    #[command(after_help = "Examples:\n  \
        codeq topic set mail --max-in-flight 10\n  \
        codeq topic set mail --claims-per-minute 600 --claim-burst 20\n  \
        codeq topic set mail --max-attempts 8 --backoff exponential --backoff-max 10m")]
    Set(Box<SetArgs>),
    /// Show the policy of a queue.
    #[command(after_help = "Example:\n  codeq topic get mail")]
    Get(TopicArgs),
    /// List the queues that have a policy.
    #[command(after_help = "Example:\n  codeq topic list")]
    List(ListArgs),
    /// Delete the policy of a queue. Its tasks stay, and the settings of the server apply to them.
    #[command(after_help = "Example:\n  codeq topic delete mail")]
    Delete(TopicArgs),
}

#[derive(Args)]
pub(crate) struct TopicArgs {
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
    /// Number of tasks with the same fairness key that can start in a minute, on average. Requires
    /// --claim-burst-per-key.
    #[arg(long, value_name = "N|none", value_parser = limit)]
    claims_per_minute_per_key: Option<Limit>,
    /// Average time between two starts with the same fairness key, instead of --claims-per-minute-per-key.
    #[arg(long, value_name = "DURATION|none", value_parser = interval, conflicts_with = "claims_per_minute_per_key")]
    claim_interval_per_key: Option<Limit>,
    /// Number of tasks with the same fairness key that can start at once after a quiet time.
    #[arg(long, value_name = "N|none", value_parser = limit)]
    claim_burst_per_key: Option<Limit>,
    /// Weight of a fairness key, 1 to 100, for example acme:5; can be repeated. Replaces all weights.
    #[arg(long = "fairness-weight", value_name = "KEY:N", value_parser = weight)]
    fairness_weights: Vec<(String, i64)>,
    /// Maximum number of workers that hold tasks at one time.
    #[arg(long, value_name = "N|none", value_parser = limit)]
    max_consumers: Option<Limit>,
    /// Number of tasks that can start in a minute, on average. Requires --claim-burst.
    #[arg(long, value_name = "N|none", value_parser = limit)]
    claims_per_minute: Option<Limit>,
    /// Average time between two starts, for example 10m, instead of --claims-per-minute. Requires --claim-burst.
    #[arg(long, value_name = "DURATION|none", value_parser = interval, conflicts_with = "claims_per_minute")]
    claim_interval: Option<Limit>,
    /// Number of tasks that can start at once after a quiet time.
    #[arg(long, value_name = "N|none", value_parser = limit)]
    claim_burst: Option<Limit>,
    /// Maximum number of ready and delayed tasks. The server refuses further ones.
    #[arg(long, value_name = "N|none", value_parser = limit)]
    max_pending: Option<Limit>,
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
    dead_letter_topic: Option<String>,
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
    #[command(flatten)]
    target: TopicArgs,
}

/// The value of a limit. `None` removes the limit.
pub(crate) type Limit = Option<i64>;

/// Parses a limit.
pub(crate) fn limit(text: &str) -> Result<Limit, String> {
    match text.parse() {
        Ok(number @ 1..) => Ok(Some(number)),
        _ if text.eq_ignore_ascii_case("none") => Ok(None),
        _ => Err("expected at least 1, or none to remove the limit; to stop a queue, run codeq queue pause".into()),
    }
}

/// Parses the interval of a rate, and returns it in seconds.
pub(crate) fn interval(text: &str) -> Result<Limit, String> {
    if text.eq_ignore_ascii_case("none") {
        return Ok(None);
    }
    let length = crate::duration::duration(text)?;
    let seconds = i64::try_from(length.as_secs()).ok().filter(|seconds| *seconds > 0 && length.subsec_nanos() == 0);
    seconds.map(Some).ok_or_else(|| "expected a whole number of seconds, or none to remove the limit".into())
}

/// Changes a rate, given as its starts per minute and its interval. A new value of one replaces the other.
pub(crate) fn put_rate([per_minute, interval]: [&mut Limit; 2], given: [Option<Limit>; 2]) {
    (*per_minute, *interval) = match given {
        [Some(Some(starts)), _] => (Some(starts), None),
        [_, Some(Some(seconds))] => (None, Some(seconds)),
        [starts, seconds] => (starts.unwrap_or(*per_minute), seconds.unwrap_or(*interval)),
    };
}

/// Parses the weight of a key.
fn weight(text: &str) -> Result<(String, i64), String> {
    let pair = text.rsplit_once(':').and_then(|(key, weight)| Some((key.to_owned(), weight.parse().ok()?)));
    pair.ok_or_else(|| "expected a key and a number, for example acme:5".into())
}

pub(crate) fn run(command: &TopicCommand) -> ExitCode {
    match command {
        TopicCommand::Set(args) => set(args),
        TopicCommand::Get(target) => call(&target.call.endpoint, |client| async move {
            let path = format!("{TOPICS}/{}", path_segment(&target.name));
            target.call.print(&client.send(AnyRequest::get(&path)).await?);
            Ok(())
        }),
        TopicCommand::List(args) => call(&args.call.endpoint, |client| async move {
            let header = ["QUEUE", "VERSION", "IN FLIGHT", "CONSUMERS", "PER MINUTE", "PENDING", "ATTEMPTS"];
            let row = |topic: &Value| {
                let policy = &topic["policy"];
                let limits = &policy["limits"];
                vec![
                    cell(topic, "topicName"),
                    cell(topic, "version"),
                    cell(limits, "maxInFlight"),
                    cell(policy, "maxConsumers"),
                    match limits["claimIntervalSeconds"].as_u64() {
                        Some(seconds) => format!("1 in {seconds} s"),
                        None => cell(limits, "claimsPerMinute"),
                    },
                    cell(limits, "maxPending"),
                    cell(policy, "maxAttempts"),
                ]
            };
            let pairs = vec![("prefix", args.prefix.clone())];
            let list = List { path: TOPICS, query: pairs, member: "topics", header: &header, limit: args.page.limit };
            list.print(&client, args.call.format(), row).await?;
            if args.call.format() == Format::Table {
                let page: Value = client.send(AnyRequest::get(&format!("{TOPICS}?limit=1"))).await?.json()?;
                if let Some(limits) = page.get("tenantLimits") {
                    output::note(&format!("all queues together have the limits {limits}"));
                }
            }
            Ok(())
        }),
        TopicCommand::Delete(target) => {
            call(&target.call.endpoint, |client| async move { Ok(client.delete_topic(&target.name).await?) })
        }
    }
}

fn set(args: &SetArgs) -> ExitCode {
    let TopicArgs { name, call: given } = &args.target;
    call(&given.endpoint, |client| async move {
        let known = client.queue_policy(name).await?;
        let version = known.as_ref().map_or(0, |topic| topic.version);
        let mut policy = known.map(|topic| topic.policy).unwrap_or_default();
        args.apply(&mut policy);
        let body = serde_json::to_vec(&policy).map_err(|why| CommandError::Local(why.into()))?;
        let request = AnyRequest::put(&format!("{TOPICS}/{}", path_segment(name))).body(body);
        // With the version, a change that someone else makes at the same time is not lost.
        given.print(&client.send(request.header("if-match", &version.to_string())).await?);
        Ok(())
    })
}

impl SetArgs {
    /// Changes the fields whose options were given.
    fn apply(&self, policy: &mut QueuePolicy) {
        fn put<T: Clone>(field: &mut T, given: Option<&T>) {
            if let Some(given) = given {
                field.clone_from(given);
            }
        }
        let whole = |given: Option<Duration>| given.map(|length| length.as_secs_f64().ceil() as i64);
        let QueuePolicy { retention, backoff, lease, limits, .. } = policy;
        put(&mut limits.max_in_flight, self.max_in_flight.as_ref());
        put(&mut limits.max_in_flight_per_key, self.max_in_flight_per_key.as_ref());
        put_rate(
            [&mut limits.claims_per_minute_per_key, &mut limits.claim_interval_seconds_per_key],
            [self.claims_per_minute_per_key, self.claim_interval_per_key],
        );
        put(&mut limits.claim_burst_per_key, self.claim_burst_per_key.as_ref());
        put_rate(
            [&mut limits.claims_per_minute, &mut limits.claim_interval_seconds],
            [self.claims_per_minute, self.claim_interval],
        );
        put(&mut limits.claim_burst, self.claim_burst.as_ref());
        put(&mut limits.max_pending, self.max_pending.as_ref());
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
        put(&mut policy.dead_letter_topic_ref, self.dead_letter_topic.as_ref());
        put(&mut policy.max_run_seconds, self.max_run.map(seconds).as_ref());
        put(&mut policy.idempotency_window_seconds, self.idempotency_window.map(seconds).as_ref());
    }
}
