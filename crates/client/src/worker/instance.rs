//! The name by which a worker process tells itself from others with the same token.

/// The server's limit for the length of the name.
const INSTANCE_BYTES_MAX: usize = 64;

/// Returns `HOST:PID`.
pub(super) fn of_this_process() -> String {
    name(&gethostname::gethostname().to_string_lossy(), std::process::id())
}

/// Keeps the end of a long host name, where the names of pods differ.
fn name(host: &str, process: u32) -> String {
    let allowed = |letter: char| if letter.is_ascii_alphanumeric() || "._:".contains(letter) { letter } else { '-' };
    let name: String = format!("{host}:{process}").chars().map(allowed).collect();
    name[name.len().saturating_sub(INSTANCE_BYTES_MAX)..].into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_host_gives_a_name_that_the_server_accepts() {
        assert_eq!(name("Zoë's Mac.local", 7), "Zo--s-Mac.local:7");
        assert_eq!(name(&format!("{}-x7k2p", "a".repeat(60)), 1), format!("{}-x7k2p:1", "a".repeat(56)));
    }
}
