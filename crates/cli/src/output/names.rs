//! The words of the command line for the members that have codeQ's names in JSON.

/// The name of a member in JSON, and its name in text.
const NAMES: [(&str, &str); 4] =
    [("command", "queue"), ("inProgress", "leased"), ("dlq", "dead"), ("deadLetterTopic", "deadLetterLabel")];

/// The name of a JSON member in text.
pub(super) fn in_text(member: &str) -> &str {
    NAMES.iter().find(|(known, _)| *known == member).map_or(member, |(_, name)| name)
}

/// The JSON member that has another `name` in text.
pub(super) fn in_json(name: &str) -> Option<&'static str> {
    NAMES.iter().find(|(_, known)| *known == name).map(|(member, _)| *member)
}
