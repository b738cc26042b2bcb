//! The header `Codeq-Worker`, with which a worker describes its process for the server's list of workers.

use std::sync::LazyLock;

use hyper::header::{HeaderMap, HeaderValue};

use crate::key::idempotency_key;

/// The server's limit for the length of a host name.
const HOST_BYTES_MAX: usize = 253;

/// The members that all workers of this process share. `run` is random, so that an order to drain does not affect a
/// later process with the same name.
static PROCESS: LazyLock<String> = LazyLock::new(|| {
    format!("host={}, run={}", host(&gethostname::gethostname().to_string_lossy()), idempotency_key())
});

/// Adds the header of a worker with `slots` slots.
pub(crate) fn describe_worker(slots: u32, headers: &mut HeaderMap) {
    let value = HeaderValue::try_from(format!("{}, slots={slots}", *PROCESS));
    headers.insert("codeq-worker", value.expect("all members are printable ASCII"));
}

fn host(name: &str) -> String {
    let allowed = |letter: char| if letter.is_ascii_alphanumeric() || "._".contains(letter) { letter } else { '-' };
    name.chars().map(allowed).take(HOST_BYTES_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_host_gives_a_member_that_the_server_accepts() {
        assert_eq!(host("Zoë's Mac, 2.local"), "Zo--s-Mac--2.local");
        assert_eq!(host(&"ü".repeat(300)), "-".repeat(HOST_BYTES_MAX));
    }
}
