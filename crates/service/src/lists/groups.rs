//! Groups dead and failed tasks by their errors.

use api::ApiResult;
use api::v1::resources::{DeadGroup, DeadGroups, ErrorVariant};
use auth::{Action, Principal};
use queue::groups::{Group, Grouping, Variant};
use queue::listing::Reached;

use crate::caller::Caller;
use crate::filter::FilterBuilder;
use crate::lists::checkpoints::scan;
use crate::lists::service::Lists;
use crate::reading::{Consistency, Observed, ReadOptions};
use crate::wire;

/// Maximum number of groups in a response.
const GROUPS_MAX: usize = 200;

impl Lists {
    /// Groups dead or failed tasks by error, and returns the `limit` largest groups.
    pub async fn dead_groups(
        &self,
        caller: Caller<'_>,
        conditions: FilterBuilder,
        limit: usize,
        options: &ReadOptions,
    ) -> ApiResult<Observed<DeadGroups>> {
        let limit = limit.min(GROUPS_MAX);
        let filter = conditions.visible_to(caller)?.finish_failed()?;
        let reading = options.reading(&self.shards, Consistency::Stale)?;
        let mut grouping = Grouping::new(filter.clone());
        let found = scan(&self.shards, &reading, &filter, move |rows, time| {
            let is_out_of_time = grouping.read(rows, &|| time.is_left())? == Reached::OutOfTime;
            if is_out_of_time && !time.is_last() {
                return Ok(None);
            }
            let (groups, is_partial) = grouping.most_frequent(limit + 1);
            Ok(Some((groups, is_partial || is_out_of_time)))
        });
        Ok(found.await?.map(|(groups, partial)| {
            if groups.len() > limit {
                let detail = format!(
                    "only the {limit} largest groups are listed; raise the limit up to {GROUPS_MAX}, or filter"
                );
                caller.warnings.add("limit", detail);
            }
            DeadGroups {
                groups: groups.iter().take(limit).map(|group| group_to_api(group, caller.principal)).collect(),
                partial,
            }
        }))
    }
}

fn group_to_api((fingerprint, group): &(u64, Group), principal: &Principal) -> DeadGroup {
    let without_message = DeadGroup {
        fingerprint: format!("{fingerprint:016x}"),
        tenant_id: group.tenant.to_string(),
        command: group.command.to_string(),
        error_type: group.error_type.to_string(),
        title: group.error_type.to_string(),
        count: group.count,
        first_at: wire::time(group.first_at),
        last_at: wire::time(group.last_at),
        sample_ids: group.samples.iter().map(ToString::to_string).collect(),
        ..DeadGroup::default()
    };
    if !principal.may_in(Action::ReadPayloads, &group.command) {
        return without_message;
    }
    let variants = &group.variants;
    DeadGroup {
        error: group.error.to_string(),
        error_summary: wire::error_summary(&group.error_type, &group.error),
        title: variants.title(&group.error_type),
        location: variants.location.clone(),
        variants: variants.most_frequent().into_iter().map(variant_to_api).collect(),
        other_count: Some(variants.other_count).filter(|count| *count > 0),
        ..without_message
    }
}

fn variant_to_api(Variant { fingerprint, message, count }: Variant) -> ErrorVariant {
    ErrorVariant { fingerprint: format!("{fingerprint:016x}"), message, count }
}
