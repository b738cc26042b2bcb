//! Declares all schedules of an owner. One shard decides whether the list is in effect, and then each shard that
//! differs gets its part.

use std::collections::BTreeMap;

use api::json::Object;
use api::v1::limits::DECLARED_SCHEDULES_MAX;
use api::v1::{DeclarationBody, DeclaredSchedule, ScheduleDeclaration};
use api::{ApiResult, Code, Problem};
use base::ShardId;
use base::codec::Write;
use cluster::{Freshness, Operations};
use config::settings::Names;
use queue::Rejection;
use queue::schedules::{ContentDigest, Declare, RENEW_AFTER, SetOwned, SetSchedule};
use sha2::{Digest, Sha256};

use crate::caller::Caller;
use crate::checks::no_unknown_field;
use crate::error::{MapField, invalid_body};
use crate::operations::{self, Proposal};
use crate::schedules::origin::{depends_on_stored, rule_to_store};
use crate::schedules::problem::invalid;
use crate::schedules::request::{self, ScheduleFields};
use crate::schedules::service::{NewSchedule, ScheduleRef, Schedules};
use crate::writing::{apply, refusal};
use crate::{dialect, queries};

impl Schedules {
    /// Sets the schedules in `body` and deletes the other ones of `owner`, unless a later list has superseded this one.
    pub async fn declare(
        &self,
        caller: Caller<'_>,
        owner: &str,
        body: &DeclarationBody<'_>,
    ) -> ApiResult<ScheduleDeclaration> {
        // The schedules to delete can be in any queue.
        caller.principal.check_all(caller.action)?;
        if Names::Plain.check(owner).is_err() {
            let detail = "the name of an owner has 1 to 128 characters from A-Z, a-z, 0-9, '.', '_', ':' and '-'";
            return Err(invalid("owner", detail));
        }
        let mut fields = Vec::new();
        for (place, item) in items(body)?.iter().enumerate() {
            fields.push(of_item(caller, place, || self.read_item(caller, item))?);
        }
        let mut list = Vec::new();
        for (place, (of, fields)) in fields.iter().enumerate() {
            let NewSchedule(set) = of_item(caller, place, || self.check(caller, *of, fields))?;
            list.push((digest_of_schedule(&set), set));
        }
        let declare = Declare { tenant: caller.tenant(), owner, list: digest_of_list(&list)? };
        self.shards.check_running()?;
        let in_effect = self.declare_list(caller, declare, &list).await?;
        Ok(ScheduleDeclaration { owner: owner.into(), in_effect, renew_after_seconds: RENEW_AFTER.0 / 1_000 })
    }

    fn read_item<'a>(
        &self,
        caller: Caller<'a>,
        item: &'a DeclaredSchedule<'a>,
    ) -> ApiResult<(ScheduleRef<'a>, ScheduleFields<'a>)> {
        item.mistakes().iter().try_for_each(|mistake| dialect::check(caller.dialect, mistake, caller.warnings))?;
        no_unknown_field(item.unknown.as_deref())?;
        let command =
            item.command.as_deref().ok_or_else(|| invalid_body("command is required").map_field("command"))?;
        let of = self.named(caller, command, item.name.as_deref().unwrap_or_default())?;
        Ok((of, request::read(caller, of.name.command, &item.body())?))
    }

    /// Returns whether the list is in effect.
    async fn declare_list(
        &self,
        caller: Caller<'_>,
        declare: Declare<'_>,
        list: &[(ContentDigest, SetSchedule<'_>)],
    ) -> ApiResult<bool> {
        let is_change = !self.is_in_effect(declare).await?;
        let empty = SetOwned { tenant: declare.tenant, owner: declare.owner, takes_over: is_change, schedules: vec![] };
        let mut parts = vec![empty; usize::from(self.shards.count())];
        for schedule in list {
            parts[usize::from(self.creator.home_of(&schedule.1.task).0)].schedules.push(schedule.clone());
        }
        // A renewal depends on no other shard, so that the outage of one does not look like a rollback.
        if is_change {
            for (place, (_, set)) in list.iter().enumerate() {
                let checked = self.check_policy(caller, self.creator.home_of(&set.task), &set.task).await;
                of_item(caller, place, || checked)?;
            }
            for shard in self.shards.all() {
                self.check_room(shard, &operations::set_owned(parts[usize::from(shard.0)].clone())).await?;
            }
        }
        let (_, decision) = self.shards.submit(self.home(declare), &operations::declare(declare)).await?;
        match decision {
            Ok(()) => self.set_parts(caller, declare, parts).await.map_err(|why| incomplete(&why)),
            Err(Rejection::RecordChanged) => Ok(false),
            Err(rejection) => Err(refusal(&rejection)),
        }
    }

    /// Refuses a part that exceeds the limits of its shard, or for which a member has no room.
    async fn check_room(&self, shard: ShardId, part: &Proposal<'_, ()>) -> ApiResult<()> {
        if !self.differs(shard, part).await? {
            return Ok(());
        }
        let mut operations = Operations::default();
        operations.push(|bytes| part.encode(bytes));
        let Some(verdicts) = self.shards.screen(shard, &operations) else { return Ok(()) };
        verdicts.await.into_iter().collect()
    }

    /// Gives each shard its part. Returns false if another list has superseded this one meanwhile.
    async fn set_parts(&self, caller: Caller<'_>, declare: Declare<'_>, parts: Vec<SetOwned<'_>>) -> ApiResult<bool> {
        for (shard, part) in self.shards.all().zip(parts) {
            let has_webhook = part.schedules.iter().any(|(_, set)| !set.task.webhook.is_empty());
            if !self.differs(shard, &operations::set_owned(part.clone())).await? {
                continue;
            }
            let rules = self.rules_to_store(caller, &part).await?;
            // The digests remain those of the request, so that its repeats find no difference.
            let mut schedules = Vec::new();
            for ((digest, set), rule) in part.schedules.into_iter().zip(&rules) {
                schedules.push((digest, SetSchedule { rule, ..set }));
            }
            let part = operations::set_owned(SetOwned { schedules, ..part });
            if !self.is_in_effect(declare).await? {
                return Ok(false);
            }
            if has_webhook {
                self.creator.webhooks().prepare(shard).await;
            }
            apply(&self.shards, shard, &part).await?;
        }
        Ok(true)
    }

    async fn rules_to_store(&self, caller: Caller<'_>, part: &SetOwned<'_>) -> ApiResult<Vec<String>> {
        let mut rules = Vec::new();
        for (_, set) in &part.schedules {
            let of = self.named(caller, set.task.command, set.name)?;
            let found = if depends_on_stored(set) { self.find(of, Freshness::Linearizable).await?.1 } else { None };
            rules.push(rule_to_store(&self.shards, set, found.as_ref().map(|(stored, _)| stored), caller.warnings));
        }
        Ok(rules)
    }

    /// Returns the shard that decides for an owner.
    fn home(&self, declare: Declare<'_>) -> ShardId {
        self.shards.home_of(declare.tenant, declare.owner)
    }

    async fn is_in_effect(&self, declare: Declare<'_>) -> ApiResult<bool> {
        Ok(!self.differs(self.home(declare), &operations::declare(declare)).await?)
    }

    async fn differs(&self, shard: ShardId, proposal: &Proposal<'_, ()>) -> ApiResult<bool> {
        let mut operation = Vec::new();
        proposal.encode(&mut operation);
        let (_, differs) = self.shards.read(shard, queries::differs(operation.into()), Freshness::Linearizable).await?;
        differs.map_err(|rejection| refusal(&rejection))
    }
}

fn items<'a>(body: &'a DeclarationBody<'a>) -> ApiResult<&'a [DeclaredSchedule<'a>]> {
    no_unknown_field(body.unknown.as_deref())?;
    let items =
        body.schedules.as_deref().ok_or_else(|| invalid_body("schedules is required").map_field("schedules"))?;
    if items.len() > DECLARED_SCHEDULES_MAX {
        let detail = format!("an owner has at most {DECLARED_SCHEDULES_MAX} schedules; use several owners");
        return Err(invalid("schedules", detail));
    }
    Ok(items)
}

/// Runs `check` for the schedule at `place`. Its problem and its warnings get the path of the schedule.
fn of_item<T>(caller: Caller<'_>, place: usize, check: impl FnOnce() -> ApiResult<T>) -> ApiResult<T> {
    let checked = caller.warnings.of_item("schedules", place, check);
    checked.map_err(|problem| problem.map_field(&format!("schedules[{place}]")))
}

/// Returns the problem for a failure after the decision, which is not definite whatever its cause.
fn incomplete(why: &Problem) -> Box<Problem> {
    let detail = format!("the list is in effect, but a shard may lack its part; repeat the request: {}", why.detail);
    Box::new(Problem::new(Code::OutcomeUnknown, detail))
}

/// Shards store these digests. If their computation changed, superseded lists would count as new.
fn digest_of_schedule(set: &SetSchedule<'_>) -> ContentDigest {
    let task = api::value::canonical(set.request).unwrap_or_else(|| set.request.to_owned());
    let mut content: Vec<u8> = Vec::new();
    for part in [set.task.command, set.name, set.rule, set.missed.name(), task.as_str()] {
        content.put_bytes(part.as_bytes());
    }
    if set.task.starts_batch() {
        content.put_bytes(b"batch");
    }
    digest(&content)
}

/// Refuses a list that names a schedule twice.
fn digest_of_list(list: &[(ContentDigest, SetSchedule<'_>)]) -> ApiResult<ContentDigest> {
    let mut sorted = BTreeMap::new();
    for (place, (content, set)) in list.iter().enumerate() {
        if sorted.insert((set.task.command, set.name), *content).is_some() {
            let detail = format!("the list has two schedules named {} in the queue {}", set.name, set.task.command);
            return Err(invalid(&format!("schedules[{place}].name"), detail));
        }
    }
    Ok(digest(&sorted.into_values().flatten().collect::<Vec<u8>>()))
}

fn digest(content: &[u8]) -> ContentDigest {
    *Sha256::digest(content).first_chunk().expect("a SHA-256 digest has 32 bytes")
}
