//! The list of all features. The state machine calls it, and it calls each feature.

use base::Stamps;
use base::machine::NextDue;
use base::rows::{Changes, RowSource, Unreadable};

use crate::features::batches::store::Batches;
use crate::features::batches::update::{BatchUpdate, next_step};
use crate::features::bulk::BulkOperations;
use crate::features::callbacks::Callbacks;
use crate::features::channels::Channels;
use crate::features::feature::Feature;
use crate::features::held::HeldTasks;
use crate::features::outbox::Outbox;
use crate::features::owners::Owners;
use crate::features::schedules::Schedules;
use crate::features::subscriptions::Subscriptions;
use crate::features::values::store::Values;
use crate::format::shard_row::ShardRow;
use crate::state::ids::TaskIds;
use crate::task::context::{Context, TaskObserver};
use crate::task::entry::earliest;
use crate::types::batches::started_by;
use crate::types::create::Create;
use crate::types::id::{TaskId, TaskKey};
use crate::types::options::TaskMetadata;
use crate::types::rejection::Rejection;
use crate::types::signal::Signal;
use crate::types::task::TaskView;
use crate::types::task_state::State;

/// The state of all features.
#[derive(Default)]
pub(crate) struct Features {
    pub(crate) bulk: BulkOperations,
    pub(crate) subscriptions: Subscriptions,
    pub(crate) schedules: Schedules,
    pub(crate) owners: Owners,
    pub(crate) held: HeldTasks,
    pub(crate) values: Values,
    pub(crate) channels: Channels,
    pub(crate) observers: Observers,
}

/// The features that change when a task ends. They are apart, so that the others can end tasks while they are borrowed.
#[derive(Default)]
pub(crate) struct Observers {
    pub(crate) callbacks: Callbacks,
    pub(crate) batches: Batches,
    /// Carries the reports of batches.
    pub(crate) outbox: Outbox,
}

/// Runs `$body` for each feature, in the order of their tables in a checkpoint. It is a macro so that the calls need no
/// dynamic dispatch. The pattern names every field, so a new feature does not compile until it is listed here.
macro_rules! for_each_feature {
    ($features:expr, |$feature:ident| $body:expr) => {
        let Features { bulk, subscriptions, schedules, owners, held, values, channels, observers } = $features;
        let Observers { callbacks, batches, outbox } = observers;
        for_each_feature!([bulk, callbacks, subscriptions, schedules, batches, outbox, owners, held] $feature $body);
        for_each_feature!([values, channels] $feature $body);
    };
    ([$($each:ident),*] $feature:ident $body:expr) => {
        $(let $feature = $each; $body;)*
    };
}

impl Feature for Features {
    fn is_untouched(&self) -> bool {
        let mut is_untouched = true;
        for_each_feature!(self, |feature| is_untouched &= feature.is_untouched());
        is_untouched
    }

    fn save(&mut self, changes: &mut Changes, shard_row: &mut ShardRow) {
        for_each_feature!(self, |feature| feature.save(changes, shard_row));
    }

    fn collect(&mut self, rows_max: usize, changes: &mut Changes) -> bool {
        let mut is_complete = true;
        for_each_feature!(self, |feature| is_complete = is_complete && feature.collect(rows_max, changes));
        is_complete
    }

    fn restore(&mut self, rows: &mut dyn RowSource, ids: &TaskIds) -> Result<(), Unreadable> {
        for_each_feature!(self, |feature| feature.restore(rows, ids)?);
        Ok(())
    }

    fn saved(&mut self) -> Option<Box<dyn Send>> {
        let mut kept = Vec::new();
        for_each_feature!(self, |feature| kept.extend(feature.saved()));
        Some(Box::new(kept))
    }

    fn renew(&self, rows: &mut dyn RowSource, changes: &mut Changes) -> Result<(), Unreadable> {
        for_each_feature!(self, |feature| feature.renew(rows, changes)?);
        Ok(())
    }

    fn begin_entry(&mut self, previous: Stamps, ctx: &mut Context<'_>) {
        for_each_feature!(self, |feature| feature.begin_entry(previous, ctx));
    }

    fn tidy(&mut self, ctx: &mut Context<'_>) {
        for_each_feature!(self, |feature| feature.tidy(ctx));
        self.observers.update_batches(ctx).take_step();
    }

    fn next_due(&self, now: Stamps) -> NextDue {
        let overdue = next_step(&self.observers.batches, &self.observers.outbox).is_some();
        let mut due = NextDue { overdue, ..NextDue::default() };
        for_each_feature!(self, |feature| due = earliest(due, feature.next_due(now)));
        due
    }
}

impl Observers {
    /// Returns the batches, ready to be changed in the entry `ctx`.
    pub(crate) fn update_batches(&mut self, ctx: &Context<'_>) -> BatchUpdate<'_> {
        BatchUpdate::new(&mut self.batches, &mut self.outbox, ctx)
    }

    /// Signals that the leader must send operations to other shards or wake batches, and resumes requests that wait for
    /// batches. Called after the due phase and after each operation.
    pub(crate) fn flush(&mut self, ctx: &mut Context<'_>) {
        if self.outbox.take_news() | self.batches.take_news() {
            ctx.signal(Signal::Outbox);
        }
        self.batches.take_woken().for_each(|key| ctx.wake(key));
    }
}

impl TaskObserver for Observers {
    fn on_ended(&mut self, task: &TaskView, slice: u32, ctx: &mut Context<'_>) {
        self.callbacks.on_ended(task, slice, ctx);
        self.update_batches(ctx).report_task(task, Some(task.state));
    }

    fn before_redrive(&mut self, record: &TaskView, options: &mut TaskMetadata) {
        self.callbacks.before_redrive(record, options);
    }

    fn on_redriven(&mut self, task: &TaskView, ctx: &mut Context<'_>) {
        self.update_batches(ctx).report_task(task, None);
    }

    fn before_delete(&mut self, task: &TaskView, ctx: &mut Context<'_>) {
        self.update_batches(ctx).report_task(task, Some(State::Cancelled));
    }

    fn on_deleted(&mut self, task: TaskKey) {
        self.callbacks.forget(task);
    }

    fn holds_slice(&self, slice: u32) -> bool {
        self.callbacks.holding(slice).next().is_some()
    }

    fn on_slice_dropped(&mut self, slice: u32) {
        self.callbacks.drop_slice(slice);
    }

    fn check_new_batch(&self, tenant: &str) -> Result<(), Rejection> {
        self.batches.check_new(tenant)
    }

    fn on_batch_started(&mut self, task: TaskId, create: &Create<'_>, ctx: &Context<'_>) {
        self.update_batches(ctx).start_with(task, create);
    }

    fn has_running_batch(&self, task: TaskId) -> bool {
        self.batches.is_running(&started_by(task))
    }
}
