//! The tasks of a shard and their transitions.
//!
//! Only this layer can change a task, because the fields of [`store::TaskStore`] are private to it. A live task is
//! therefore in exactly one stage, and the index of that stage (ready list, due index, holders of leases), the counters
//! of its queue and the checkpoint's list of changes agree with it.
//!
//! | files | content |
//! |---|---|
//! | `store`, `entry`, `context` | the state, the course of an entry, and what the layers above receive |
//! | `lifecycle`, `due`, `events` | the transitions of a task, those at a due time, and their history |
//! | `queues`, `spread`, `quotas` | the creation, spreading and deletion of queues, and the room of each tenant |
//! | `ready`, `selection`, `keys` | the order in which workers get tasks |
//! | `limits`, `tenants`, `paces`, `pause`, `suspects` | what keeps a ready task from starting |
//! | `idempotency`, `sessions`, `time` | what outlives a task, also across steps of the clock |
//! | `lifetime`, `retention` | how long ended tasks are kept, and their deletion |
//! | `rows`, `live_row`, `save`, `restore`, `recount` | the checkpoint |
//! | `paging` | tasks that are only in the checkpoint |
//! | `replay` | the rules of earlier editions, and the conversions that end them |

pub(crate) mod context;
pub(crate) mod due;
pub(crate) mod entry;
pub(crate) mod events;
pub(crate) mod idempotency;
pub(crate) mod keys;
pub(crate) mod lifecycle;
pub(crate) mod lifetime;
pub(crate) mod limits;
pub(crate) mod live_row;
pub(crate) mod paces;
pub(crate) mod paging;
pub(crate) mod pause;
pub(crate) mod queues;
pub(crate) mod quotas;
pub(crate) mod ready;
pub(crate) mod recount;
mod replay;
pub(crate) mod restore;
pub(crate) mod retention;
pub(crate) mod rows;
pub(crate) mod save;
pub(crate) mod selection;
pub(crate) mod sessions;
pub(crate) mod spread;
pub(crate) mod store;
mod suspects;
pub(crate) mod tenants;
pub(crate) mod time;
