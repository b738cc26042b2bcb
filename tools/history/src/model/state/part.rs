//! A part of a batch: a task, a callback task or a child batch.

use queue::batches::{AddTasks, BatchId, ChildMatch, Identity, IfFailed, NewPart, Recognition, Standing, When};
use queue::{State, TaskId};

/// The number and the run of the task that has added a part. `None`: the producer, or any task before version 0.5.
pub(crate) type Scope = Option<(usize, u32)>;

#[derive(Clone, Default)]
pub(crate) struct Part<'a> {
    /// `None`: the part stands for the batch `child`.
    pub(crate) new: Option<NewPart<'a>>,
    pub(crate) child: Option<BatchId>,
    pub(crate) on: Vec<(usize, IfFailed)>,
    pub(crate) at: PartState,
    /// The task, once its queue has reported it.
    pub(crate) task: Option<TaskId>,
    pub(crate) scope: Scope,
    pub(crate) recognised: Option<Recognised>,
    /// The number of its discarded runs. For a child batch, the number of requests that have extended it.
    pub(crate) run: u32,
    /// How often a new payload has discarded its children. Their scope has the sum of this and `run`.
    pub(crate) revision: u32,
    pub(crate) standing: Standing,
    /// The batch keeps its definition although it no longer waits.
    pub(crate) is_kept: bool,
    /// The end of a named dependency has lost its validity since the part started.
    pub(crate) has_stale_input: bool,
    /// Whether all tasks had completed when it started, and the number of parts then. Unknown before version 0.5.
    pub(crate) saw_success: bool,
    pub(crate) saw_parts: Option<usize>,
    /// How often its batch had been extended when it started.
    pub(crate) saw_run: u32,
}

#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum PartState {
    #[default]
    Waiting,
    Started,
    /// The shard of its queue keeps its creation, which has this size, until there is room.
    Held(usize),
    /// A live task, or a child batch that has not ended.
    Live,
    Ended(State),
}

/// The identity of a child, with the last attempt that has asked for it and the digest of that request.
#[derive(Clone, Copy)]
pub(crate) struct Recognised {
    pub(crate) identity: Identity,
    pub(crate) attempt: u64,
    pub(crate) request: [u8; 16],
    /// The saved state of the task that has added it, and the frame of a child batch. Unknown before version 0.6.
    pub(crate) saved: Option<u64>,
    pub(crate) frame: Option<[u8; 16]>,
}

impl Recognised {
    pub(crate) fn new(identity: Identity, request: &AddTasks<'_>, all: &Recognition) -> Recognised {
        let frame = if let Some(ChildMatch::Content { frame, .. }) = all.batch { Some(frame) } else { None };
        Recognised {
            identity,
            attempt: all.attempt,
            request: request.body,
            saved: all.saved,
            frame: all.saved.and(frame),
        }
    }

    /// Whether the task has saved its state since it added this child.
    pub(crate) fn is_older_than(&self, all: &Recognition) -> bool {
        self.saved.is_some() && has_saved(all) && self.saved != all.saved
    }

    /// Whether this request has asked for the child, in this attempt or before the task continued from saved state.
    pub(crate) fn belongs_to(&self, request: &AddTasks<'_>, all: &Recognition) -> bool {
        self.request == request.body && (self.attempt == all.attempt || has_saved(all))
    }
}

fn has_saved(all: &Recognition) -> bool {
    all.saved.is_some_and(|saved| saved != 0)
}

impl Part<'_> {
    pub(crate) fn when(&self) -> Option<When> {
        self.new.as_ref()?.when
    }

    pub(crate) fn is_callback(&self) -> bool {
        self.when().is_some()
    }

    pub(crate) fn is_left_out(&self) -> bool {
        matches!(self.standing, Standing::Skipped | Standing::Superseded)
    }

    /// A part that is left out counts until it has stopped.
    pub(crate) fn counts(&self) -> bool {
        !(self.is_callback() || (self.is_left_out() && self.has_ended()))
    }

    pub(crate) fn after_all(&self) -> Option<IfFailed> {
        self.new.as_ref()?.after_all
    }

    pub(crate) fn depends_on(&self, number: usize) -> bool {
        self.on.iter().any(|(on, _)| *on == number)
    }

    pub(crate) fn waits(&self) -> bool {
        self.at == PartState::Waiting
    }

    /// Whether it has started, and its queue has not reported a task yet.
    pub(crate) fn is_expected(&self) -> bool {
        matches!(self.at, PartState::Started | PartState::Held(_))
    }

    pub(crate) fn runs(&self) -> bool {
        self.is_expected() || self.at == PartState::Live
    }

    pub(crate) fn has_ended(&self) -> bool {
        matches!(self.at, PartState::Ended(_))
    }

    pub(crate) fn has_completed(&self) -> bool {
        self.at == PartState::Ended(State::Completed)
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.has_ended() && !self.has_completed() && self.standing != Standing::Skipped
    }

    /// Whether it is a task that was created, or a child batch.
    pub(crate) fn exists(&self) -> bool {
        self.task.is_some() || self.child.is_some()
    }

    /// Whether it has started, and a change of its inputs makes it outdated.
    pub(crate) fn relies_on_inputs(&self) -> bool {
        !self.waits() && matches!(self.standing, Standing::Counted | Standing::Lost)
    }
}
