//! A whole cluster in one thread, from one seed: real queue, consensus, replica and log; simulated disk, network,
//! clock.
//!
//! Reading order:
//!
//! 1. [`options`] defines what a seed draws, and `world` runs the events.
//! 2. `process` is a node, and `directory` its data. `start` begins and ends its processes, `turns` runs their loops,
//!    and `drivers` and [`batches`] do the work of leaders beside the log. `meeting` brings nodes together.
//!    `upgrade` decides when they adopt the newest edition, and [`reruns`] builds its requests for batches.
//! 3. `clients` send each `request`, and `edge` takes it through the cluster.
//! 4. `network`, [`disk`], `checkpoint` and `clock` replace the environment.
//! 5. `faults` is the nemesis, which speaks the language of [`script`]. `illness` has the faults of nodes that run on.
//!    `pressure` makes room scarce, `paging` leaves tasks on disk, and `disputes` gives a replica a wrong state.
//! 6. `invariants` compares every step with what `observed` has recorded.
//! 7. [`run`] performs a run. [`record`] and `export` record it for the judge, and `restores` restores a backup
//!    after it.

mod address;
pub mod batches;
mod checkpoint;
mod clients;
mod clock;
mod directory;
pub mod disk;
mod disputes;
mod drivers;
mod edge;
mod export;
mod faults;
mod illness;
mod invariants;
mod link;
mod meeting;
mod network;
mod observed;
pub mod options;
mod paging;
mod pressure;
mod process;
mod random;
pub mod record;
mod request;
pub mod reruns;
mod restores;
pub mod run;
pub mod script;
mod spills;
mod start;
mod threads;
mod turns;
mod upgrade;
mod values;
mod world;
mod wrong_states;
