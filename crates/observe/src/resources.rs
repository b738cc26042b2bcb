//! The metrics of what a server can run out of: memory, file descriptors, connections, disk space and room for
//! log lines. Also those of its time.

use cluster::Handle;
use config::settings::Settings;
use queue::QueueMachine;

use crate::families;
use crate::metrics::{head, line};

/// Writes each resource with its limit. `connections`: the number of open connections of clients.
pub fn render_resources(out: &mut String, node: &Handle<QueueMachine>, settings: &Settings, connections: usize) {
    let memory = system::memory();
    let disk = node.disk_space();
    let amounts = [
        (&families::MEMORY_USED, memory.map(|memory| memory.used)),
        (&families::MEMORY_BUDGET, node.memory_budget().or(settings.limits.memory_budget)),
        (&families::DISK_FREE, disk.map(|(free, _)| free)),
        (&families::DISK_SIZE, disk.map(|(_, size)| size)),
        (&families::CONNECTIONS, Some(connections as u64)),
        (&families::CONNECTIONS_MAX, Some(settings.http.connections_max as u64)),
        (&families::LOG_LINES_DROPPED, Some(crate::log_output::dropped() as u64)),
        (&families::RESIDENT_MEMORY, memory.map(|memory| memory.resident)),
        (&families::VIRTUAL_MEMORY, memory.map(|memory| memory.mapped)),
        (&families::OPEN_FDS, system::open_descriptors()),
        (&families::MAX_FDS, system::descriptor_limit()),
    ];
    let values = amounts.into_iter().map(|(family, amount)| (family, amount.map(|amount| amount as f64)));
    let times = [
        (&families::CPU, Some(system::processor_time().as_secs_f64())),
        (&families::SCHEDULE_AHEAD, node.schedule_ahead().map(|ahead| ahead as f64 / 1e3)),
    ];
    for (family, value) in values.chain(times) {
        if let Some(value) = value {
            head(out, family);
            line(out, family, &[], value);
        }
    }
}
