//! codeQ's commands that send one request: `task create`, `task get`, `task result` and `queue inspect`.

use anyhow::{Context, Result, bail};
use api::json::{Any, Int, Seconds, Text, to_vec};
use api::v1::CreateBody;
use api::v1::resources::Depths;
use clap::Args;
use client::{AnyRequest, Repeat, Task, path_segment};
use serde_json::value::RawValue;

use crate::compat::options::GlobalArgs;
use crate::compat::session::Session;
use crate::output;
use crate::remote::tokens::Side;
use crate::runtime::block_on;

#[derive(Args)]
pub(super) struct CreateArgs {
    /// Queue name.
    #[arg(long, value_name = "QUEUE")]
    event: String,
    /// Payload: any JSON value.
    #[arg(long, value_name = "JSON")]
    payload: String,
    /// Priority, 0 to 9. Larger numbers count as 9.
    #[arg(long, default_value_t = 0, allow_negative_numbers = true)]
    priority: i64,
    /// Webhook URL for the result.
    #[arg(long, value_name = "URL")]
    webhook: Option<String>,
    /// Maximum number of attempts.
    #[arg(long, allow_negative_numbers = true)]
    max_attempts: Option<i64>,
    /// Idempotency key.
    #[arg(long)]
    idempotency_key: Option<String>,
    /// Time at which the task becomes ready (RFC 3339).
    #[arg(long, value_name = "TIME")]
    run_at: Option<String>,
    /// Delay before the task becomes ready.
    #[arg(long, allow_negative_numbers = true)]
    delay_seconds: Option<i64>,
}

/// Sends a request to `/v1/codeq/` and returns the body of the response.
fn send(global: &GlobalArgs, request: AnyRequest) -> Result<Vec<u8>> {
    let session = Session::new(global)?;
    let client = session.client(Side::Producer)?;
    let answer = block_on(client.first_answer(session.prepared(request)))??;
    if answer.status >= 300 {
        bail!("error ({}): {}", answer.status, String::from_utf8_lossy(&answer.body));
    }
    Ok(answer.body.to_vec())
}

pub(super) fn read(global: &GlobalArgs, path: &str) -> Result<()> {
    let body = send(global, AnyRequest::get(&format!("/v1/codeq/{path}")))?;
    output::data(&String::from_utf8_lossy(&body));
    Ok(())
}

pub(super) fn create(global: &GlobalArgs, args: &CreateArgs) -> Result<()> {
    let payload: Box<RawValue> = serde_json::from_str(&args.payload).context("invalid payload JSON")?;
    let body = to_vec(&CreateBody {
        command: Some(args.event.as_str().into()),
        payload: Some(Any(&payload)),
        priority: Some(Int(args.priority)),
        webhook: args.webhook.as_deref().map(Text::from),
        max_attempts: args.max_attempts.filter(|attempts| *attempts > 0).map(Int),
        idempotency_key: args.idempotency_key.as_deref().map(Text::from),
        run_at: args.run_at.as_deref().map(Text::from),
        delay: args.delay_seconds.filter(|delay| *delay > 0).map(|delay| Seconds(delay.saturating_mul(1000))),
        ..CreateBody::default()
    });
    let created = send(global, AnyRequest::post("/v1/codeq/tasks", body, Repeat::IfDefinite))?;
    let Task { id, .. } = serde_json::from_slice(&created).context("cannot parse the response of the server")?;
    output::data(&format!("[OK] Task created: {id}"));
    Ok(())
}

pub(super) fn inspect(global: &GlobalArgs, queue: &str) -> Result<()> {
    let path = format!("/v1/codeq/admin/queues/{}", path_segment(queue));
    let depths = serde_json::from_slice(&send(global, AnyRequest::get(&path))?);
    let Depths { ready, delayed, in_progress, dlq, .. } = depths.context("cannot parse the response of the server")?;
    output::data(&format!("READY: {ready} | DELAYED: {delayed} | IN_PROGRESS: {in_progress} | DLQ: {dlq}"));
    Ok(())
}
