//! What a member sends when it connects to another member and finds a node of another cluster there: see
//! [`replica::recall`].

use base::codec::Malformed;
use base::machine::StateMachine;
use replica::forming::Greeting;
use replica::leadership::RECORDS;
use replica::recall::Recall;

use crate::driver::inbox::Control;
use crate::peer::stream::Sink;
use crate::peer::wire::{Frames, Kind};
use crate::state::State;

/// Sends a recall to the node `name`, if a member has that name.
pub(crate) async fn send<S: StateMachine>(state: &State<S>, writer: &mut Sink, name: &str) {
    let own = state.membership.greeting();
    let routes = &state.requests.routes;
    let me = state.me;
    let leader = routes.leader(RECORDS);
    let decides = leader == me || state.peers.is_up()(leader);
    let recall =
        own.cluster.and_then(|cluster| Recall::of(&own.me, cluster, decides, &state.membership.members(), name));
    if let Some(recall) = recall {
        let mut frames = Frames::default();
        frames.put(Kind::Recall, |body| recall.encode(body));
        // If this is lost, the node receives it at the next connection.
        let _ = writer.send(frames.bytes()).await;
    }
}

/// Handles a recall by a member of another cluster that has proved its identity.
pub(crate) fn hear<S: StateMachine>(state: &State<S>, by: &Greeting, body: &[u8]) -> Result<(), Malformed> {
    if let Some(cluster) = by.cluster {
        let recall = Recall::decode(by.me.name.clone(), cluster, body)?;
        state.inbox.control(Control::Recalled(Box::new(recall)));
    }
    Ok(())
}
