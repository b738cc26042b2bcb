//! The defaults of the fields to which versions 0.4 and 0.5 have given opposite meanings.
//!
//! A service fills in each field that a request omits. The rules of queues see only the result.

use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use api::v1::{OnRedrive, SavedStateChoice, WhenFull};
use api::{ApiResult, Code, Problem};

/// For how long the first requests of a node wait until the origin of the data is decided.
const PATIENCE: Duration = Duration::from_secs(3);

/// What requests mean without these fields.
#[derive(Clone, Copy)]
pub(crate) struct Defaults {
    /// `savedState` of an edit or a redrive that changes the payload.
    pub(crate) saved_state: SavedStateChoice,
    /// `force` of a redrive.
    pub(crate) force: bool,
    /// `whenFull` of a bulk redrive, and of a request that adds tasks to a batch.
    pub(crate) when_full: WhenFull,
    /// `onRedrive` of a batch.
    pub(crate) on_redrive: OnRedrive,
    /// `countsFromStart` of a schedule.
    pub(crate) counts_from_start: bool,
}

const OF_0_4: Defaults = Defaults {
    saved_state: SavedStateChoice::Keep,
    force: true,
    when_full: WhenFull::Refuse,
    on_redrive: OnRedrive::Keep,
    counts_from_start: false,
};

const OF_0_5: Defaults = Defaults {
    saved_state: SavedStateChoice::Clear,
    force: false,
    when_full: WhenFull::Wait,
    on_redrive: OnRedrive::Repeat,
    counts_from_start: true,
};

impl Defaults {
    pub(crate) fn of_release(is_0_4: bool) -> Defaults {
        if is_0_4 { OF_0_4 } else { OF_0_5 }
    }
}

/// Chooses the defaults of a node.
pub struct DefaultsChoice {
    /// Whether the setting `defaults` asks for those of version 0.4. `None`: the data decides.
    setting: Option<bool>,
    is_from_0_4: AtomicBool,
    /// Whether that cannot change. The files of a node that has joined without data do not show the origin.
    is_certain: AtomicBool,
    waits_until: OnceLock<Instant>,
}

impl DefaultsChoice {
    /// Returns the choice of a node that has not loaded its data.
    pub fn new(setting: Option<bool>) -> DefaultsChoice {
        DefaultsChoice { setting, is_from_0_4: false.into(), is_certain: false.into(), waits_until: OnceLock::new() }
    }

    /// Records whether the data of the first shard comes directly from version 0.4 or earlier, and whether its
    /// log has decided that.
    pub fn set_origin(&self, is_from_0_4: bool, is_decided: bool) {
        let was_from_0_4 = self.is_from_0_4.swap(is_from_0_4, Relaxed);
        self.is_certain.store(is_from_0_4 || is_decided, Relaxed);
        if is_from_0_4 && !was_from_0_4 && self.setting.is_none() {
            tracing::info!(
                event = "queue.defaults.kept",
                "the data comes from version 0.4 or earlier, so edits, redrives, batches and schedules keep the \
                 defaults of that version; set defaults to 0.5 for those of a new server"
            );
        }
    }

    /// Returns whether requests should wait for the log to decide on the origin.
    pub(crate) fn is_in_doubt(&self) -> bool {
        let has_time = || self.waits_until.get().is_none_or(|end| Instant::now() < *end);
        self.setting.is_none() && !self.is_certain.load(Relaxed) && has_time()
    }

    /// Begins the time for which requests wait, unless it has begun.
    pub(crate) fn on_undecided(&self) {
        self.waits_until.get_or_init(|| Instant::now() + PATIENCE);
    }

    pub(crate) fn get(&self) -> Defaults {
        Defaults::of_release(self.setting.unwrap_or_else(|| self.is_from_0_4.load(Relaxed)))
    }
}

/// Reads the field `whenFull`.
pub(crate) fn when_full(given: Option<&str>) -> ApiResult<Option<WhenFull>> {
    given.map(|name| WhenFull::from_name(name).ok_or_else(|| invalid("whenFull", "wait or refuse"))).transpose()
}

/// Reads the field `onRedrive`.
pub(crate) fn on_redrive(given: Option<&str>) -> ApiResult<Option<OnRedrive>> {
    given.map(|name| OnRedrive::from_name(name).ok_or_else(|| invalid("onRedrive", "repeat or keep"))).transpose()
}

fn invalid(field: &str, allowed: &str) -> Box<Problem> {
    Box::new(Problem::new(Code::InvalidField, format!("{field} must be {allowed}")).field(field))
}
