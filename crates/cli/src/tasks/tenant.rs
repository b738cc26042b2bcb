//! `codeq tenant`: the tenants, and the limits and quotas of all queues of a tenant together.

use std::process::ExitCode;

use api::json::to_vec;
use api::v1::{QuotaUsage, StorageQuota, StorageUsage, TenantList};
use clap::{Args, Subcommand};
use client::{AnyRequest, Client, TenantPolicy, path_segment};

use crate::output;
use crate::output::record::{Format, render};
use crate::output::table::{cells, columns};
use crate::tasks::call::{CallArgs, CommandError, call, conclude};
use crate::tasks::limit::{Limit, limit};
use crate::tasks::rate::{RateOptions, interval};

#[derive(Subcommand)]
pub(crate) enum TenantCommand {
    /// List the tenants that have a queue, a schedule, a limit or a quota, one on each line.
    List(CallArgs),
    /// Limit the running tasks of a tenant. Options that you omit keep their values, and `none` removes a limit.
    #[command(after_help = "Examples:\n  \
        codeq tenant set acme --max-in-flight 100\n  \
        codeq tenant set acme --claims-per-minute 600 --claim-burst 20")]
    Set(SetArgs),
    /// Show the limits of a tenant.
    #[command(alias = "show", after_help = "Example:\n  codeq tenant get acme")]
    Get(TenantArgs),
    /// Show or set how many live tasks and bytes a tenant may have, and show its usage. The tenant `*` stands for the
    /// default. Options that you omit keep their values, and `none` removes a value.
    #[command(after_help = "Examples:\n  \
        codeq tenant quota acme\n  \
        codeq tenant quota acme --max-tasks 100000 --max-bytes 1000000000\n  \
        codeq tenant quota '*' --max-tasks 10000")]
    Quota(QuotaArgs),
    /// Show or limit the bytes that a tenant stores, including its ended tasks. The tenant `*` stands for the default.
    #[command(after_help = "Examples:\n  \
        codeq tenant storage acme\n  \
        codeq tenant storage '*' --max-bytes 10000000000")]
    Storage(StorageArgs),
}

#[derive(Args)]
pub(crate) struct TenantArgs {
    /// Tenant name.
    tenant: String,
    #[command(flatten)]
    call: CallArgs,
}

#[derive(Args)]
pub(crate) struct SetArgs {
    /// Maximum number of leased tasks at one time, in all queues together.
    #[arg(long, value_name = "N|none", value_parser = limit)]
    max_in_flight: Option<Limit>,
    /// Number of tasks that can start in a minute, on average.
    #[arg(long, value_name = "N|none", value_parser = limit)]
    claims_per_minute: Option<Limit>,
    /// Average time between two starts, for example 10m, instead of --claims-per-minute.
    #[arg(long, value_name = "DURATION|none", value_parser = interval, conflicts_with = "claims_per_minute")]
    claim_interval: Option<Limit>,
    /// Number of tasks that can start at once after a quiet time. Default: the starts of one second.
    #[arg(long, value_name = "N|none", value_parser = limit)]
    claim_burst: Option<Limit>,
    #[command(flatten)]
    target: TenantArgs,
}

#[derive(Args)]
pub(crate) struct QuotaArgs {
    /// Maximum number of delayed, ready and leased tasks, in all queues together.
    #[arg(long, value_name = "N|none", value_parser = limit)]
    max_tasks: Option<Limit>,
    /// Maximum size of their payloads together, in bytes.
    #[arg(long, value_name = "N|none", value_parser = limit)]
    max_bytes: Option<Limit>,
    #[command(flatten)]
    target: TenantArgs,
}

#[derive(Args)]
pub(crate) struct StorageArgs {
    /// Maximum size of all live and ended tasks together, in bytes. `none` removes the value.
    #[arg(long, value_name = "N|none", value_parser = limit)]
    max_bytes: Option<Limit>,
    #[command(flatten)]
    target: TenantArgs,
}

pub(crate) fn run(command: &TenantCommand) -> ExitCode {
    match command {
        TenantCommand::List(args) => conclude(async {
            let answer = args.endpoint.operator()?.send(AnyRequest::get("/v1/codeq/tenants")).await?;
            args.print_as(&answer, |list: &TenantList| {
                list.tenants.iter().map(|tenant| tenant.tenant_id.as_str()).collect::<Vec<_>>().join("\n")
            })
        }),
        TenantCommand::Set(SetArgs { max_in_flight, claims_per_minute, claim_interval, claim_burst, target }) => {
            call(&target.call.endpoint, |client| async move {
                let mut limits = client.tenant_policy(&target.tenant).await?;
                limits.max_in_flight = max_in_flight.unwrap_or(limits.max_in_flight);
                let (per_minute, interval, burst) = (*claims_per_minute, *claim_interval, *claim_burst);
                let rate = [&mut limits.claims_per_minute, &mut limits.claim_interval_seconds, &mut limits.claim_burst];
                RateOptions { per_minute, interval, burst, suffix: "" }.apply(rate)?;
                let limits = client.set_tenant_policy(&target.tenant, &limits).await?;
                if max_in_flight.flatten().is_some() {
                    warn_of_parts(&client, &target.tenant).await;
                }
                print(&limits, target.call.format())
            })
        }
        TenantCommand::Get(target) => call(&target.call.endpoint, |client| async move {
            print(&client.tenant_policy(&target.tenant).await?, target.call.format())
        }),
        TenantCommand::Quota(args) => call(&args.target.call.endpoint, |client| quota(client, args)),
        TenantCommand::Storage(args) => call(&args.target.call.endpoint, |client| storage(client, args)),
    }
}

/// Says that several shards divide a limit.
async fn warn_of_parts(client: &Client, tenant: &str) {
    let answer = client.send(AnyRequest::get(&format!("/v1/codeq/tenants/{}/quota", path_segment(tenant)))).await;
    let shards = answer.ok().and_then(|answer| answer.json::<QuotaUsage>().ok()).map_or(1, |usage| usage.shards.len());
    if shards > 1 {
        output::note(&format!("warning: a queue in one of the {shards} shards gets only 1/{shards} of this limit"));
    }
}

async fn quota(client: Client, args: &QuotaArgs) -> Result<(), CommandError> {
    let path = format!("/v1/codeq/tenants/{}/quota", path_segment(&args.target.tenant));
    if args.max_tasks.is_some() || args.max_bytes.is_some() {
        let mut quota = client.send(AnyRequest::get(&path)).await?.json::<QuotaUsage>()?.own;
        quota.max_tasks = args.max_tasks.unwrap_or(quota.max_tasks);
        quota.max_bytes = args.max_bytes.unwrap_or(quota.max_bytes);
        client.send(AnyRequest::put(&path).body(to_vec(&quota))).await?;
    }
    let answer = client.send(AnyRequest::get(&path)).await?;
    args.target.call.print_as(&answer, |usage| columns(&usage_rows(usage)).join("\n"))
}

/// The usage in all shards together, and in each one if there are several.
fn usage_rows(usage: &QuotaUsage) -> Vec<Vec<String>> {
    let mut rows = vec![
        cells!["SHARD", "TASKS", "MAX TASKS", "BYTES", "MAX BYTES"],
        cells!["all", usage.tasks, usage.max_tasks, usage.bytes, usage.max_bytes],
    ];
    let shards = usage.shards.iter().filter(|_| usage.shards.len() > 1);
    rows.extend(shards.map(|usage| cells![usage.shard, usage.tasks, usage.max_tasks, usage.bytes, usage.max_bytes]));
    rows
}

async fn storage(client: Client, args: &StorageArgs) -> Result<(), CommandError> {
    let path = format!("/v1/codeq/tenants/{}/storage", path_segment(&args.target.tenant));
    if let Some(max_bytes) = args.max_bytes {
        client.send(AnyRequest::put(&path).body(to_vec(&StorageQuota { max_bytes }))).await?;
    }
    let answer = client.send(AnyRequest::get(&path)).await?;
    args.target.call.print_as(&answer, |usage| columns(&storage_rows(usage)).join("\n"))
}

fn storage_rows(usage: &StorageUsage) -> Vec<Vec<String>> {
    let mut rows = vec![
        cells!["SHARD", "LIVE", "ENDED", "BYTES", "MAX BYTES"],
        cells!["all", usage.live_bytes, usage.ended_bytes, usage.bytes, usage.max_bytes],
    ];
    let shards = usage.shards.iter().filter(|_| usage.shards.len() > 1);
    rows.extend(shards.map(|part| cells![part.shard, part.live_bytes, part.ended_bytes, part.bytes, part.max_bytes]));
    rows
}

fn print(limits: &TenantPolicy, format: Format<'_>) -> Result<(), CommandError> {
    let body = serde_json::to_vec(limits).map_err(|why| CommandError::Local(why.into()))?;
    let is_empty = *limits == TenantPolicy::default() && format == Format::Table;
    output::data(&if is_empty { "no limits".into() } else { render(&body, format) });
    Ok(())
}
