//! What the clients remember between their requests.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use base::rng::{SplitMix, mix_all};
use base::{Index, ShardId};
use queue::TaskId;
use queue::bulk::BulkId;
use queue::op::{Credential, LeaseRef};
use queue::outcome::Grant;

use crate::options::Options;
use crate::random::happens;
use crate::world::World;

/// A client, and the number of its next request.
#[derive(Clone, Copy)]
pub(super) struct Requester {
    pub(super) client: usize,
    pub(super) number: u64,
}

/// What a client does.
#[derive(Clone, Copy)]
pub(super) enum Role {
    Producer,
    Worker,
    Reader,
    Meddler,
    Operator,
}

impl Role {
    /// Whether the client continues after the heal.
    pub(super) fn drains(self) -> bool {
        matches!(self, Role::Worker | Role::Operator)
    }
}

/// A client.
pub(super) struct Client {
    pub(super) role: Role,
    /// The next request, if it depends on the last response.
    pub(super) next: Option<Box<dyn FnOnce(&mut World, Requester)>>,
    pub(super) session: u32,
    pub(super) is_busy: bool,
    /// The last entry that the session has seen, by shard.
    pub(super) seen: BTreeMap<ShardId, Index>,
    /// The behaviour of a worker, and its planned actions, by time and the number of their plan.
    pub(super) style: Style,
    pub(super) actions: BTreeMap<(u64, u64), Action>,
}

/// All clients of a run, and what they know together.
pub(crate) struct Clients {
    pub(super) list: Vec<Client>,
    pub(super) rng: SplitMix,
    /// Created tasks, with their tenants.
    pub(super) known: Vec<(String, TaskId)>,
    /// A failed task of a batch that the next meddler redrives, whether or not the batch allows it.
    pub to_redrive: Option<(String, TaskId)>,
    /// The last bulk operations.
    pub(super) bulk: VecDeque<(ShardId, BulkId)>,
    /// Number of answered requests.
    pub finished: u64,
    /// End of the period with more requests than usual.
    pub overload_until: u64,
    /// Clients pause until the heal.
    pub idle: bool,
    pub(super) keys: u64,
    /// Tasks that were cancelled by force. Their workers do not know that another one may have them.
    pub forced: BTreeSet<TaskId>,
}

impl Clients {
    pub(crate) fn new(seed: u64, options: &Options) -> Clients {
        let mut rng = SplitMix::new(mix_all(&[seed, 2]));
        let counts = [
            (Role::Producer, options.producers),
            (Role::Worker, options.workers),
            (Role::Reader, options.readers),
            (Role::Meddler, options.meddlers),
            (Role::Operator, options.operators),
        ];
        let mut list = Vec::new();
        for (role, count) in counts {
            for place in 0..count {
                list.push(Client {
                    role,
                    next: None,
                    session: 0,
                    is_busy: false,
                    seen: BTreeMap::new(),
                    style: style(place, options, &mut rng),
                    actions: BTreeMap::new(),
                });
            }
        }
        Clients {
            list,
            rng,
            known: Vec::new(),
            to_redrive: None,
            bulk: VecDeque::new(),
            finished: 0,
            overload_until: 0,
            idle: false,
            keys: 0,
            forced: BTreeSet::new(),
        }
    }

    /// A random created task, with its tenant.
    pub(super) fn some_task(&mut self) -> Option<(String, TaskId)> {
        let count = self.known.len() as u64;
        (count > 0).then(|| self.known[self.rng.below(count) as usize].clone())
    }
}

/// The behaviour of a worker.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    /// Reports in time.
    Honest,
    /// Reports after the end of the lease.
    Slow,
    /// Never reports.
    Dying,
    /// Reports long after the end of the lease.
    Zombie,
    /// Reports twice.
    Double,
    /// Extends the lease several times.
    Extending,
    /// Shows its name instead of the lease token.
    Tokenless,
}

/// What a worker is going to do with a leased task.
#[derive(Clone)]
pub(super) struct Action {
    pub(super) grant: Rc<Grant>,
    pub(super) kind: ActionKind,
    pub(super) tries: u32,
}

#[derive(Clone, Copy)]
pub(super) enum ActionKind {
    Complete,
    Fail,
    Nack,
    Release,
    /// Extends the lease, and this often in total.
    Extend(u32),
}

impl Action {
    pub(super) fn lease(&self, style: Style) -> LeaseRef<'_> {
        let Grant { task, token, .. } = &*self.grant;
        let worker = task.worker.as_deref().filter(|_| style == Style::Tokenless);
        let credential = worker.map_or(Credential::Token(*token), Credential::Worker);
        LeaseRef { tenant: &task.tenant, task: task.id.key, credential }
    }
}

/// Draws the behaviour of a worker. The first one is always honest.
fn style(place: u64, options: &Options, rng: &mut SplitMix) -> Style {
    let styles = [Style::Slow, Style::Dying, Style::Zombie, Style::Double, Style::Extending, Style::Tokenless];
    let is_bad = place > 0 && happens(rng, options.bad_workers);
    if is_bad { styles[rng.below(styles.len() as u64) as usize] } else { Style::Honest }
}
