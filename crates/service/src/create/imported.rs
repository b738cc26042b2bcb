//! Turns the creation of a task into that of a retry or a dead letter of another cluster.

use std::sync::Arc;

use api::v1::ImportedBody;
use api::{ApiResult, Code, Problem};
use base::Millis;
use queue::failure::{STACK_BYTES_MAX, TYPE_BYTES_MAX, cut_middle};
use queue::op::{Create, ReadyAt};
use queue::options::LastAttempt;

/// Adds the last attempt in `body` to a checked task.
pub(super) fn with_last_attempt<'a>(
    mut create: Create<'a>,
    body: &ImportedBody<'_>,
    error_bytes_max: usize,
) -> ApiResult<Create<'a>> {
    let refusal = |field: &str, detail: &str| Box::new(Problem::new(Code::InvalidField, detail).field(field));
    let is_dead = body.dead == Some(true);
    if is_dead && !matches!(create.schedule, ReadyAt::Now | ReadyAt::After(Millis(0))) {
        return Err(refusal("runAt", "a dead letter has no runAt or delaySeconds"));
    }
    let options = Arc::make_mut(create.options.get_or_insert_default());
    // Such a key would be free at once, so a repeat would add the dead letter again.
    if is_dead && options.idempotency_mode.is_some() {
        return Err(refusal("idempotencyMode", "a dead letter has no idempotencyMode"));
    }
    let kind = body.error_type.as_deref().unwrap_or_default();
    options.last_attempt = Some(Box::new(LastAttempt {
        is_dead,
        number: body.attempts.map_or(0, |attempts| attempts.0.clamp(0, u32::MAX.into()) as u32),
        error: cut_middle(body.error.as_deref().unwrap_or_default(), error_bytes_max).into(),
        error_type: kind[..kind.floor_char_boundary(TYPE_BYTES_MAX)].into(),
        error_stack: cut_middle(body.error_stack.as_deref().unwrap_or_default(), STACK_BYTES_MAX).into(),
    }));
    Ok(create)
}
