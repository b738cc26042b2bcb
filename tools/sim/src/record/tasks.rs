//! Translates tasks, their options and their leases.

use history::record::{self as judged, Digest};
use queue::batches::batch_id;
use queue::idempotency::SessionKey;
use queue::op::{ClaimOrder, Create, CreationKey, Credential, LeaseRef, ReadyAt};
use queue::options::{IdempotencyMode, TaskMetadata};
use queue::outcome::Grant;
use queue::{LeaseToken, Payload, State, TaskId, TaskKey, TaskView};

use crate::record::names::Names;
use crate::record::translate::{Translate, halves};

impl Translate<judged::Task> for TaskId {
    fn translate(&self, _: &mut Names) -> judged::Task {
        judged::Task { shard: self.shard.0, key: self.key.0 }
    }
}

impl Translate<judged::Task> for TaskKey {
    fn translate(&self, names: &mut Names) -> judged::Task {
        judged::Task { shard: names.shard, key: self.0 }
    }
}

impl Translate<judged::Token> for LeaseToken {
    fn translate(&self, _: &mut Names) -> judged::Token {
        let suffix = u64::from_le_bytes(*self.suffix.first_chunk().expect("16 bytes have 8"));
        judged::Token { attempt: self.attempt, index: self.index.0, suffix }
    }
}

impl Translate<judged::Order> for ClaimOrder {
    fn translate(&self, _: &mut Names) -> judged::Order {
        match self {
            ClaimOrder::Request => judged::Order::Request,
            ClaimOrder::Priority => judged::Order::Priority,
            ClaimOrder::Fair => judged::Order::Fair,
        }
    }
}

impl Translate<judged::State> for State {
    fn translate(&self, _: &mut Names) -> judged::State {
        match self {
            State::Delayed => judged::State::Delayed,
            State::Ready => judged::State::Ready,
            State::Leased => judged::State::Leased,
            State::Completed => judged::State::Completed,
            State::Failed => judged::State::Failed,
            State::Dead => judged::State::Dead,
            State::Cancelled => judged::State::Cancelled,
        }
    }
}

impl Translate<judged::ReadyAt> for ReadyAt {
    fn translate(&self, names: &mut Names) -> judged::ReadyAt {
        match self {
            ReadyAt::Now => judged::ReadyAt::Now,
            ReadyAt::After(delay) => judged::ReadyAt::After(delay.translate(names)),
            ReadyAt::At(time) => judged::ReadyAt::At(time.translate(names)),
        }
    }
}

impl Translate<Digest> for Payload {
    fn translate(&self, names: &mut Names) -> Digest {
        match self {
            Payload::Resident(bytes) => bytes.translate(names),
            // Only records without a self, and views whose self was not fetched.
            Payload::Stored(_) => Digest(u64::MAX),
        }
    }
}

impl Translate<judged::Lease> for LeaseRef<'_> {
    fn translate(&self, names: &mut Names) -> judged::Lease {
        judged::Lease {
            tenant: self.tenant.translate(names),
            task: self.task.translate(names),
            by: match self.credential {
                Credential::Token(right) => judged::Credential::Token(right.translate(names)),
                Credential::Worker(worker) => judged::Credential::Worker(worker.translate(names)),
                Credential::Unknown => judged::Credential::Forged,
            },
        }
    }
}

impl Translate<judged::SessionKey> for SessionKey {
    fn translate(&self, names: &mut Names) -> judged::SessionKey {
        let session = names.of(&format!("session {:x}", u128::from_be_bytes(self.session)));
        judged::SessionKey { session, id: halves(self.session), sequence: self.sequence, floor: self.floor }
    }
}

impl Translate<judged::Create> for Create<'_> {
    fn translate(&self, names: &mut Names) -> judged::Create {
        let (key, session) = match self.key {
            None => (None, None),
            Some(CreationKey::Ordinary(key)) => (Some(names.of_key(self.tenant, self.command, key.text)), None),
            Some(CreationKey::Session { key, .. }) => (None, Some(key.translate(names))),
        };
        judged::Create {
            tenant: self.tenant.translate(names),
            command: self.command.translate(names),
            priority: self.priority,
            payload: self.payload.translate(names),
            schedule: self.schedule.translate(names),
            webhook: self.webhook.translate(names),
            max_attempts: self.max_attempts,
            key,
            session,
            options: self.options.translate(names).unwrap_or_default(),
        }
    }
}

/// The payload must be in memory.
impl Translate<judged::View> for TaskView {
    fn translate(&self, names: &mut Names) -> judged::View {
        judged::View {
            tenant: self.tenant.translate(names),
            command: self.command.translate(names),
            payload: self.payload.translate(names),
            priority: self.priority,
            state: self.state.translate(names),
            worker: self.worker.translate(names),
            attempts: self.attempts,
            max_attempts: self.max_attempts,
            error: self.error.translate(names),
            ended_at: self.ended_at.translate(names),
            result: self.result.translate(names),
            webhook: self.webhook.translate(names),
            cancel_requested: self.cancel_requested,
            task: self.id.translate(names),
            key: match &*self.idempotency_key {
                "" => None,
                key => Some(names.of_key(&self.tenant, &self.command, key)),
            },
            options: self.options.translate(names).unwrap_or_default(),
        }
    }
}

impl Translate<judged::IdempotencyMode> for IdempotencyMode {
    fn translate(&self, _: &mut Names) -> judged::IdempotencyMode {
        match self {
            IdempotencyMode::UntilEnded => judged::IdempotencyMode::First,
            IdempotencyMode::Replace => judged::IdempotencyMode::Last,
        }
    }
}

impl Translate<judged::Options> for TaskMetadata {
    fn translate(&self, names: &mut Names) -> judged::Options {
        let retry = self.retry.unwrap_or_default();
        let labels: Vec<_> = self.labels.iter().map(|(name, value)| format!("{name}={value};")).collect();
        let saved = self.saved.iter().map(|(name, value)| (name.translate(names), value.translate(names)));
        let mut saved: Vec<(judged::Digest, judged::Digest)> = saved.collect();
        saved.sort();
        judged::Options::of(judged::OptionValues {
            saved,
            logged: self.logs.as_ref().and_then(|logs| logs.kept.last()).map(|log| (log.claim, log.end())),
            expires_at: self.expires_at.translate(names),
            expires_in: self.expires_in.translate(names),
            attempt_timeout: self.attempt_timeout.translate(names),
            ordering_key: self.ordering_key.translate(names),
            fairness_key: self.fairness_key.translate(names),
            backoff: retry.policy.translate(names),
            backoff_base: retry.base.translate(names),
            backoff_max: retry.max.translate(names),
            keeps_base: retry.keeps_base,
            labels: labels.concat().as_str().translate(names),
            progress: self.progress.as_ref().map(|progress| progress.percent),
            unique: self.idempotency_mode.translate(names),
            part: self.batch.as_ref().and_then(|part| Some((batch_id(&part.id)?.translate(names), part.number))),
            run: self.batch.as_ref().map_or(0, |part| part.run),
            revision: self.batch.as_ref().map_or(0, |part| part.revision),
            waits_for_room: self.batch.as_ref().is_some_and(|part| part.waits_for_room),
        })
    }
}

impl Translate<judged::Grant> for Grant {
    fn translate(&self, names: &mut Names) -> judged::Grant {
        judged::Grant {
            task: self.task.translate(names),
            token: self.token.translate(names),
            length: self.length.translate(names),
        }
    }
}
