//! Serves the requests of other members.

use std::sync::Arc;

use base::codec::Reader;
use base::machine::StateMachine;
use bytes::Bytes;

use crate::admin::action::{self, Actor, Right, encode_outcome};
use crate::admin::bundle;
use crate::admin::execute::perform;
use crate::backup::transfer;
use crate::checkpoints::on_demand;
use crate::events::collect;
use crate::peer::requests::RequestKind;
use crate::state::State;

/// Serves a request and returns the answer. `None`: the request is invalid, not permitted or failed.
pub(crate) async fn answer<S: StateMachine>(state: Arc<State<S>>, what: RequestKind, body: Bytes) -> Option<Vec<u8>> {
    match what {
        RequestKind::Act => {
            let (actor, action) = action::read(&body).ok()?;
            Some(encode_outcome(&perform(&state, &actor, &action).await))
        }
        RequestKind::Stage => transfer::take(&state, &body).await,
        RequestKind::Describe => {
            Actor::decode(&mut Reader::new(&body)).ok()?.check(Right::Administer).ok()?;
            Some(bundle::describe(&state).await)
        }
        RequestKind::Status => state.admin.status_page.get().map(|page| page()).filter(|page| !page.is_empty()),
        RequestKind::Events => collect::encode_events(&body, &state.events).ok(),
        RequestKind::Save => {
            let mut reader = Reader::new(&body);
            Actor::decode(&mut reader).ok()?.check(Right::Operate).ok()?;
            let indexes = on_demand::save(&state, &on_demand::read(reader.rest()).ok()?).await?;
            let mut answer = Vec::new();
            on_demand::put(&indexes, &mut answer);
            Some(answer)
        }
    }
}
