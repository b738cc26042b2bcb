//! Lists and searches batches.

use api::v1::resources::BatchPage;
use api::{ApiResult, Code, Problem};
use base::ScheduleTime;
use base::codec::{Malformed, Reader, Write};
use cluster::TimeLimit;
use queue::batches::listing::{BatchFilter, BatchSearch, Place};
use queue::batches::{BatchState, batch_id};
use queue::search::Filter;

use crate::batches::resources::batch_to_api;
use crate::batches::service::Batches;
use crate::caller::Caller;
use crate::cursor::PageRequest;
use crate::filter::{bad, once, put_label, unknown_parameter};
use crate::holds::Holds;
use crate::lists::{self, Rows};
use crate::reading::{Consistency, Observed, ReadOptions};

/// Adds a condition, which clients give as a name with a value.
///
/// # Errors
/// The name is unknown, or the value is invalid.
pub fn add_condition(filter: &mut BatchFilter, name: &str, value: &str) -> ApiResult<()> {
    let expected = |valid| bad(name, value, valid);
    match name {
        "state" => {
            let state = BatchState::from_name(value);
            filter.states.insert(state.ok_or_else(|| expected("OPEN, RUNNING, SUCCEEDED, FAILED or CANCELLED"))?);
            Ok(())
        }
        "name" => once(&mut filter.name, name, value.into()),
        "search" => once(&mut filter.name_part, name, value.to_lowercase().into()),
        "label" => put_label(&mut filter.labels, value),
        "parentId" => once(&mut filter.parent, name, batch_id(value).ok_or_else(|| expected("the id of a batch"))?),
        "outermost" => once(&mut filter.is_outermost, name, value.parse().map_err(|_| expected("true or false"))?),
        _ => Err(unknown_parameter(name)),
    }
}

impl Batches {
    /// Reads a page of the list of batches, newest first.
    pub async fn list(
        &self,
        caller: Caller<'_>,
        filter: BatchFilter,
        page: &PageRequest,
        options: &ReadOptions,
    ) -> ApiResult<Observed<BatchPage>> {
        // A batch does not name its queues.
        if !caller.principal.may_in_all(caller.action) {
            let detail = "the token is limited to some queues; use a token for all queues to list batches";
            return Err(Box::new(Problem::new(Code::EventTypeNotAllowed, detail)));
        }
        let reading = options.reading(&self.shards, Consistency::Stale)?;
        let tenant = caller.tenant();
        let search = BatchSearch { tenant: tenant.clone(), filter, after: page.start(read_place)?, limit: page.limit };
        let read = move |rows: Rows<'_>, time: &TimeLimit| {
            let found = search.read(rows, &|| time.is_left())?;
            Ok((!found.is_partial || time.is_last()).then_some(found))
        };
        let mut found = lists::scan(&self.shards, &reading, &Filter::of(tenant), read).await?;
        let mut holds = Holds::new(&self.shards);
        for batch in &mut found.value.found {
            holds.update_batch(batch).await;
        }
        Ok(found.map(|found| BatchPage {
            batches: found.found.iter().map(batch_to_api).collect(),
            next_cursor: found.next.map(|(created_at, id)| {
                let mut place = id.to_vec();
                place.put_varint(created_at.0);
                page.cursor_at(&place)
            }),
            partial: found.is_partial,
        }))
    }
}

fn read_place(bytes: &[u8]) -> Result<Place, Malformed> {
    let mut r = Reader::new(bytes);
    let id = r.array()?;
    Ok((ScheduleTime(r.varint()?), id))
}
