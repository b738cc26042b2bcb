//! Divides the file descriptors of the process, so that clients cannot take those that storage and peers need.

use config::settings::Settings;

/// Descriptors for the log, the threads of the node and of the duties, and the connections of peers, of which 64 can
/// be in their handshake.
const RESERVED: usize = 192;

/// Descriptors for a shard: its checkpoint with all readers, snapshots, and backups.
const RESERVED_PER_SHARD: usize = 24;

/// Descriptors for a thread that serves connections: its runtime, and a file that a request reads or writes.
const RESERVED_PER_THREAD: usize = 6;

/// The number of connections that a server accepts under any limit.
const CONNECTIONS_MIN: usize = 10;

/// Reduces the maximum numbers of connections and long polls to what `limit` descriptors leave, and logs a reduction.
pub(crate) fn fit_connections(settings: &mut Settings, limit: Option<u64>) {
    let Some(limit) = limit.and_then(|limit| usize::try_from(limit).ok()) else { return };
    let reserved = RESERVED
        + RESERVED_PER_SHARD * usize::from(settings.node.shards)
        + RESERVED_PER_THREAD * settings.http.threads
        // Calls in progress, and as many idle connections.
        + 2 * settings.webhooks.calls_max;
    let (wanted, possible) = (settings.http.connections_max, limit.saturating_sub(reserved).max(CONNECTIONS_MIN));
    if possible >= wanted {
        return;
    }
    settings.http.connections_max = possible;
    // Idle workers, with the reserve for other tenants, must leave connections for producers.
    settings.limits.waiters_max = settings.limits.waiters_max.min(possible * 2 / 3);
    let text = format!(
        "the limit of {limit} open files allows {possible} connections, not {wanted} (http.maxConnections); further \
         ones wait, and limits.waiters is {}. For all of them, raise the limit to {} (ulimit -n, LimitNOFILE)",
        settings.limits.waiters_max,
        wanted + reserved
    );
    if possible < wanted / 2 {
        tracing::warn!(event = "http.connections_reduced", "{text}");
    } else {
        tracing::info!(event = "http.connections_reduced", "{text}");
    }
}
