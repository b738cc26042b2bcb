//! What a worker's process says about itself in the header `Codeq-Worker`.

/// Maximum length of a host name.
const HOST_MAX: usize = 253;

/// The members of the header `Codeq-Worker: host=web-1, slots=8, run=5f3a9c01`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Profile<'a> {
    /// The name of the machine. Empty: unknown.
    pub host: &'a str,
    /// The number of tasks that the worker runs at once. 0: unknown.
    pub slots: u32,
    /// Distinguishes this start of the process from others with the same name. Empty: the process cannot be drained.
    pub run: &'a str,
}

impl<'a> Profile<'a> {
    /// The name of the header, and of the metadata of a gRPC call.
    pub const HEADER: &'static str = "codeq-worker";

    /// Reads the value of the header. Ignores unknown and invalid members, so that the header never fails a claim.
    pub fn parse(header: &'a str) -> Profile<'a> {
        let mut profile = Profile::default();
        for member in header.split(',') {
            match member.trim_ascii().split_once('=') {
                Some(("host", host)) if is_host(host) => profile.host = host,
                Some(("slots", slots)) => profile.slots = slots.parse().unwrap_or(profile.slots),
                Some(("run", run)) if is_run(run) => profile.run = run,
                _ => {}
            }
        }
        profile
    }
}

fn is_host(text: &str) -> bool {
    text.len() <= HOST_MAX && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

fn is_run(text: &str) -> bool {
    (8..=32).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_and_invalid_members_are_ignored() {
        let whole = Profile { host: "web-1.example", slots: 8, run: "5f3a9c01" };
        assert_eq!(Profile::parse("host=web-1.example, slots=8, run=5f3a9c01"), whole);
        assert_eq!(Profile::parse("run=5f3a9c01,zone=b,,slots=8 ,slots=x,host=web-1.example"), whole);
        let (long_host, long_run) = (format!("host={}", "a".repeat(HOST_MAX + 1)), format!("run={}", "a".repeat(33)));
        for invalid in ["", "host", "host=<b>", "slots=-1", "run=5f3a9c0", "run=5f3a9c0g", &long_host, &long_run] {
            assert_eq!(Profile::parse(invalid), Profile::default(), "{invalid}");
        }
    }
}
