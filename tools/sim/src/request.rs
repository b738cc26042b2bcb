//! A client's request and its response. `edge` takes them through the cluster.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use base::{Position, ShardId};
use history::record::{Call, Received};
use queue::listing::{Place, Search};
use queue::{Answer, Outcome, Query, TaskView};
use replica::{Freshness, Operations};

use crate::world::World;

/// The contents of a request.
#[derive(Clone)]
pub(crate) enum RequestBody {
    /// Operations on one shard, and how long they can wait for work, ms.
    Operations(Operations, Option<u64>),
    Query(Query, Freshness),
    /// A page of a list, from these places on.
    List(Box<Search>, BTreeMap<ShardId, Place>, Freshness),
}

/// What a client gets for its request: the position that the answer reflects and its content, or why there is none.
pub(crate) type Response = Result<(Position, ResponseBody), Received>;

pub(crate) enum ResponseBody {
    Applied(Vec<Outcome>),
    /// The answer to a query. A task that has ended is in it, too.
    Answer(Answer),
    /// A page of a list, and where the next one begins.
    Page(Vec<TaskView>, Option<BTreeMap<ShardId, Place>>),
}

/// A client's request.
pub(crate) struct Request {
    pub client: usize,
    pub session: u32,
    /// The node that receives it.
    pub node: usize,
    pub shard: ShardId,
    pub calls: Vec<Call>,
    pub body: RequestBody,
    pub begun: u64,
    /// The indexes of the operations for which its node has no room, ascending.
    pub refused: Vec<usize>,
    /// A loop has received it, or it was sent to another node.
    pub is_submitted: bool,
    /// The client has its response, or does not wait any more.
    pub gone: Rc<Cell<bool>>,
    pub then: Option<Box<dyn FnOnce(&mut World, Response)>>,
}

impl Request {
    /// A request that the first node sends for itself.
    pub(crate) fn new(shard: ShardId, calls: Vec<Call>, body: RequestBody) -> Request {
        Request {
            client: 0,
            session: 0,
            node: 0,
            shard,
            calls,
            body,
            begun: 0,
            refused: Vec::new(),
            is_submitted: false,
            gone: Rc::default(),
            then: None,
        }
    }
}
