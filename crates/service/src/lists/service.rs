//! Pages of tasks.

use std::sync::Arc;

use api::v1::resources::TaskPage;
use api::{ApiResult, Code, Problem};
use auth::Principal;
use config::settings::Names;
use queue::listing::{Listing, Order, Reached, Search, WaitingTask};
use queue::search::Filter;
use queue::{State, TaskView};

use crate::caller::Caller;
use crate::cursor::PageRequest;
use crate::filter::FilterBuilder;
use crate::holds::Holds;
use crate::lists::checkpoints::search;
use crate::lists::family::family;
use crate::lists::waiting::{Cursor, NamedStates, waiting_to_api};
use crate::reading::{Consistency, Observed, ReadOptions};
use crate::room::Rooms;
use crate::shards::Shards;
use crate::shared_state::SharedState;
use crate::wire;

/// Length of the preview of a payload: in characters, and in bytes that certainly contain them.
const PREVIEW_CHARS: usize = 120;
const PREVIEW_BYTES: usize = 4 * PREVIEW_CHARS;

/// Lists, searches and groups tasks.
pub struct Lists {
    pub(super) shards: Shards,
    names: Names,
    rooms: Arc<Rooms>,
}

/// A list of tasks.
pub struct TaskList {
    /// The conditions that its tasks meet.
    pub conditions: FilterBuilder,
    /// Whether it has the tasks that wait in batches.
    pub states: NamedStates,
    /// Whether it has only dead letters.
    pub is_of_dead: bool,
    /// Its order.
    pub order: Order,
    /// What it includes.
    pub include: Include,
}

/// What a list includes beside the properties of its tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Include {
    /// The payloads.
    pub payload: bool,
    /// The results.
    pub result: bool,
    /// The beginnings of the payloads.
    pub preview: bool,
}

/// A page of tasks.
pub struct FoundTasks {
    tasks: Vec<TaskView>,
    waiting: Vec<WaitingTask>,
    previews: Vec<String>,
    next_cursor: Option<String>,
    is_partial: bool,
    scanned: u64,
}

impl FoundTasks {
    /// Returns the page as the API shows it to `principal`.
    pub fn to_api(&self, principal: &Principal) -> TaskPage<'_> {
        let preview = |index: usize| self.previews.get(index).map(String::as_str);
        let started = self.tasks.iter().enumerate().map(|(index, task)| wire::listed(task, preview(index)));
        let waiting = (self.tasks.len()..).zip(&self.waiting).map(|(index, task)| waiting_to_api(task, preview(index)));
        let tasks = started.chain(waiting).map(|task| wire::visible_to(principal, task)).collect();
        TaskPage { tasks, next_cursor: self.next_cursor.clone(), partial: self.is_partial, scanned: Some(self.scanned) }
    }
}

impl Lists {
    pub(crate) fn new(shared: &SharedState, shards: &Shards) -> Lists {
        Lists { shards: shards.clone(), names: shared.settings.limits.names, rooms: shared.rooms.clone() }
    }

    /// Returns a filter that has no conditions yet.
    pub fn conditions(&self, caller: Caller<'_>) -> FilterBuilder {
        FilterBuilder::new(caller.tenant(), self.names)
    }

    /// Reads a page of a list.
    pub async fn tasks(
        &self,
        caller: Caller<'_>,
        list: TaskList,
        page: &PageRequest,
        options: &ReadOptions,
    ) -> ApiResult<Observed<FoundTasks>> {
        let TaskList { conditions, states, is_of_dead, order, include } = list;
        let conditions = conditions.visible_to(caller)?;
        let mut filter = if is_of_dead { conditions.finish_dead()? } else { conditions.finish()? };
        let has_waiting = states.apply(&mut filter, order)?;
        check_order(order, &filter)?;
        let start = page.start(Cursor::decode)?.unwrap_or_default();
        let reading = options.reading(&self.shards, Consistency::Stale)?;
        let query = Search {
            filter: filter.clone(),
            order,
            limit: page.limit,
            with_payload: include.payload,
            with_result: include.result,
        };
        let family = family(&self.shards, &reading, &filter).await?;
        let mut listing = Listing::new(query, start.places)
            .with_previews(if include.preview { PREVIEW_BYTES } else { 0 })
            .with_family(family);
        if has_waiting {
            listing = listing.with_waiting(start.waiting);
            // From here on the filter only selects shards, and any of them can be the home of a batch.
            filter.commands = None;
        }
        let mut found = search(&self.shards, &reading, &filter, listing, Some(&self.rooms.responses)).await?;
        let mut holds = Holds::new(&self.shards);
        for waiting in &mut found.value.waiting.found {
            holds.update_part(&waiting.task.tenant, &mut waiting.part).await;
        }
        let preview = |bytes: &Vec<u8>| String::from_utf8_lossy(bytes).chars().take(PREVIEW_CHARS).collect();
        Ok(found.map(|found| {
            let next = Cursor { places: found.places, waiting: found.waiting.place };
            FoundTasks {
                tasks: found.tasks,
                waiting: found.waiting.found,
                previews: found.previews.iter().map(preview).collect(),
                next_cursor: (found.reached != Reached::End).then(|| page.cursor_at(&next.encode())),
                is_partial: found.reached == Reached::OutOfTime,
                scanned: found.scanned,
            }
        }))
    }
}

fn check_order(order: Order, filter: &Filter) -> ApiResult<()> {
    let is_one_queue = filter.commands.as_ref().is_some_and(|commands| commands.len() == 1);
    let is_one_state = [State::Ready, State::Delayed].iter().any(|state| filter.states.iter().eq([state]));
    if order == Order::Queue && !(is_one_queue && is_one_state && !filter.is_of_all()) {
        let detail = "order=queue requires one tenant, exactly one command, and state=READY or state=DELAYED";
        return Err(Box::new(Problem::new(Code::InvalidFilter, detail).field("order")));
    }
    Ok(())
}
