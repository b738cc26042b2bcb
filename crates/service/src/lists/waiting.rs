//! Waiting tasks in requests, cursors and responses.

use std::collections::BTreeMap;

use api::v1::task::{self as api_task, Id, Task, Waiting};
use api::{ApiResult, Code, Problem};
use base::ShardId;
use base::codec::Malformed;
use queue::State;
use queue::batches::RoomLimit;
use queue::listing::{Order, Place, Reference, WaitingPlace, WaitingTask, decode_places, encode_places};
use queue::search::Filter;

use crate::wire;

/// Whether a request has named the states `WAITING` and `READY`. Its filter has both as `READY`, so that `status`
/// applies to them alike.
#[derive(Clone, Copy, Debug, Default)]
pub struct NamedStates {
    waiting: bool,
    ready: bool,
}

impl NamedStates {
    /// Notes a value of the parameter `state`, and returns the value for the filter.
    pub fn note<'a>(&mut self, value: &'a str) -> &'a str {
        let is_waiting = value == api_task::State::Waiting.name();
        self.waiting |= is_waiting;
        self.ready |= value == State::Ready.name();
        if is_waiting { State::Ready.name() } else { value }
    }

    /// Separates the two states again. Returns whether the list has waiting tasks.
    pub(super) fn apply(self, filter: &mut Filter, order: Order) -> ApiResult<bool> {
        if self.waiting && !matches!(order, Order::Created { .. }) {
            let detail = "state=WAITING requires order=created or order=-created";
            return Err(Box::new(Problem::new(Code::InvalidFilter, detail).field("order")));
        }
        let has_waiting = self.waiting && filter.states.contains(&State::Ready);
        if self.waiting && !self.ready {
            filter.states.remove(&State::Ready);
        }
        Ok(has_waiting)
    }
}

/// Begins the cursor of a list that has reached its waiting tasks. No number of a shard begins with these bytes.
const AT_WAITING: &[u8] = &[0xff; 3];

/// Where a list continues.
#[derive(Default)]
pub(super) struct Cursor {
    pub(super) places: BTreeMap<ShardId, Place>,
    pub(super) waiting: Option<WaitingPlace>,
}

impl Cursor {
    pub(super) fn encode(&self) -> Vec<u8> {
        self.waiting.map_or_else(|| encode_places(&self.places), |place| [AT_WAITING, &place.encode()].concat())
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Cursor, Malformed> {
        Ok(match bytes.strip_prefix(AT_WAITING) {
            Some(place) => Cursor { places: BTreeMap::new(), waiting: Some(WaitingPlace::decode(place)?) },
            None => Cursor { places: decode_places(bytes)?, waiting: None },
        })
    }
}

/// Returns a waiting task as the API shows it, with the beginning of its payload if that was read.
pub fn waiting_to_api<'a>(waiting: &'a WaitingTask, preview: Option<&'a str>) -> Task<'a> {
    let WaitingTask { reference, part, task } = waiting;
    let (state, mut task) = (api_task::State::Waiting, wire::listed(task, preview));
    task.options.get_or_insert_default().waiting = Some(Box::new(Waiting {
        name: &part.name,
        limit: part.held.map(RoomLimit::name),
        depends_on: part.depends_on.iter().map(|&number| Reference { number, ..*reference }.to_string()).collect(),
        depends_on_all: part.is_after_all,
    }));
    let id = Id::of_text(&reference.to_string()).expect("an id has room for every reference");
    Task { id, state, status: state.status(), last_known_location: state.location(), ..task }
}
