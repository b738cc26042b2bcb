//! Each shard that an operation affects stores its part of the operation. Clients see the sum of the parts.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::ApiResult;
use api::v1::resources;
use auth::{Action, Principal};
use base::ShardId;
use cluster::Freshness;
use queue::bulk::{BulkDetails, BulkId, BulkState, Hold, Operation, SAMPLES_MAX, operation_text};
use serde_json::value::to_raw_value;
use serde_json::{Map, Value};

use crate::bulk::notes::Notes;
use crate::reading::Observed;
use crate::shards::Shards;
use crate::{queries, wire};

/// An operation: the sum of its parts, and the state of each part by shard.
pub(super) struct Whole {
    pub(super) sum: Operation,
    pub(super) parts: Vec<(ShardId, BulkState)>,
    /// See [`Notes::begun`].
    pub(super) begun: BTreeMap<u16, (u64, u64)>,
}

/// Reads all operations of a tenant.
pub(super) async fn read_all(
    shards: &Shards,
    tenant: &Arc<str>,
    freshness: impl Fn(ShardId) -> Freshness,
) -> ApiResult<Observed<Vec<Whole>>> {
    let mut all = Observed::new(BTreeMap::<BulkId, Whole>::new());
    for shard in shards.all() {
        let question = queries::bulk_operations(Some(tenant.clone()), false);
        let (position, parts) = shards.read(shard, question, freshness(shard)).await?;
        all.positions.push(position);
        for part in parts {
            match all.value.get_mut(&part.id) {
                Some(whole) => whole.add(shard, part),
                None => {
                    let begun = [(shard.0, (part.begun.0, part.started_at.0))].into();
                    all.value.insert(part.id, Whole { parts: vec![(shard, part.state)], begun, sum: part });
                }
            }
        }
    }
    Ok(all.map(|all| all.into_values().collect()))
}

impl Whole {
    fn add(&mut self, shard: ShardId, part: Operation) {
        use BulkState::{Failed, Running, Stopped, Succeeded};
        self.parts.push((shard, part.state));
        self.begun.insert(shard.0, (part.begun.0, part.started_at.0));
        let sum = &mut self.sum;
        let states = [sum.state, part.state];
        sum.state = *[Running, Stopped, Failed].iter().find(|state| states.contains(state)).unwrap_or(&Succeeded);
        sum.processed += part.processed;
        sum.changed += part.changed;
        sum.skipped += part.skipped;
        if let Some(details) = part.details {
            sum.details.get_or_insert_default().merge(*details);
        }
        sum.estimated_total = sum.estimated_total.zip(part.estimated_total).map(|(one, other)| one + other);
        let room = SAMPLES_MAX.saturating_sub(sum.samples.len());
        sum.samples.extend(part.samples.into_iter().take(room));
        sum.started_at = sum.started_at.min(part.started_at);
        sum.updated_at = sum.updated_at.max(part.updated_at);
        sum.finished_at = sum.finished_at.zip(part.finished_at).map(|(one, other)| one.max(other));
        if sum.error.is_empty() {
            sum.error = part.error;
        }
    }
}

/// Returns an operation as the API shows it to a client that may read payloads, or may not.
pub fn operation_to_api(operation: &Operation, principal: &Principal) -> resources::Operation {
    // The request was valid JSON when it arrived, or it was empty.
    let mut request = serde_json::from_slice(&operation.request).unwrap_or_else(|_| Value::Object(Map::new()));
    let Notes { waiting, .. } = Notes::take(&mut request);
    if !principal.may_in_all(Action::ReadPayloads) {
        hide_payloads(&mut request);
    }
    let BulkDetails { skipped_by, in_batches, held_by } = operation.details.as_deref().cloned().unwrap_or_default();
    let held_by = held_by.into_iter().filter(|_| operation.state == BulkState::Running);
    resources::Operation {
        operation_id: operation_text(&operation.id),
        kind: operation.kind.name(),
        state: operation.state.name(),
        tenant_id: operation.tenant.to_string(),
        commands: operation.commands.iter().map(ToString::to_string).collect(),
        request: to_raw_value(&request).expect("it was JSON"),
        dry_run: operation.dry_run,
        processed: operation.processed + waiting,
        changed: operation.changed + waiting,
        skipped: operation.skipped,
        skipped_by,
        in_batches: Some(in_batches + waiting).filter(|count| *count > 0),
        held_by: held_by.map(|Hold { command, limit }| resources::OperationHold { command, limit }).collect(),
        estimated_total: operation.estimated_total.map(|total| total + waiting),
        sample_ids: operation.dry_run.then(|| operation.samples.iter().map(ToString::to_string).collect()),
        started_at: wire::time(operation.started_at),
        updated_at: wire::time(operation.updated_at),
        finished_at: operation.finished_at.map(wire::time),
        started_by: operation.by.to_string(),
        error: operation.error.to_string(),
    }
}

/// Hides the values for which a request searches payloads or errors. It can spell their names in another letter case.
fn hide_payloads(request: &mut Value) {
    // The reason of a cancellation becomes the error of its tasks.
    request
        .as_object_mut()
        .into_iter()
        .for_each(|fields| fields.retain(|name, _| !name.eq_ignore_ascii_case("reason")));
    let objects = request.as_object_mut().into_iter().flat_map(Map::values_mut).filter_map(Value::as_object_mut);
    for (name, value) in objects.flatten() {
        if ["payload", "error"].iter().any(|start| name.to_ascii_lowercase().starts_with(start)) {
            *value = "(hidden)".into();
        }
    }
}
