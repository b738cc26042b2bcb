//! Translates error messages of servers: replaces the names of request fields with the flags that the user typed.

use client::{Code, Error, Problem};

/// The name of a request field, its flag and the unit of the field.
type FieldFlag = (&'static str, &'static str, &'static str);

/// Fields of task filters.
const CONDITIONS: [FieldFlag; 24] = [
    ("command", "--queue", ""),
    ("scheduleId", "--schedule", ""),
    ("label", "--label", ""),
    ("ids", "--id", ""),
    ("workerId", "--worker", ""),
    ("batchId", "--batch", ""),
    ("parentId", "--parent", ""),
    ("state", "--state", ""),
    ("states", "--state", ""),
    ("priority", "--priority-is", ""),
    ("attempts", "--attempts-are", ""),
    ("createdAfter", "--created-after", ""),
    ("createdBefore", "--created-before", ""),
    ("finishedAfter", "--finished-after", ""),
    ("finishedBefore", "--finished-before", ""),
    ("runAfter", "--run-after", ""),
    ("runBefore", "--run-before", ""),
    ("idempotencyKey", "--idempotency-key", ""),
    ("errorContains", "--error-contains", ""),
    ("fingerprint", "--fingerprint", ""),
    ("topic", "--dead-letter-label", ""),
    ("instance", "--instance", ""),
    ("payloadContains", "--payload-contains", ""),
    ("payloadField", "--payload-field", ""),
];

/// Fields of the policy of a queue and of the limits of a tenant, by their whole paths.
const POLICY: [FieldFlag; 32] = [
    ("priorityTiers", "--priority-tiers", ""),
    ("maxAttempts", "--max-attempts", ""),
    ("deadLetterTopicRef", "--dead-letter-label", ""),
    ("retentionSeconds", "--retention", " in seconds"),
    ("retention.completedSeconds", "--retention-completed", " in seconds"),
    ("retention.failedSeconds", "--retention-failed", " in seconds"),
    ("retention.deadLetteredSeconds", "--retention-dead", " in seconds"),
    ("backoff.policy", "--backoff", ""),
    ("backoff.baseSeconds", "--backoff-base", ""),
    ("backoff.maxSeconds", "--backoff-max", ""),
    ("lease.defaultSeconds", "--lease", ""),
    ("lease.minSeconds", "--lease-min", ""),
    ("lease.maxSeconds", "--lease-max", ""),
    ("spread", "--spread", ""),
    ("maxRunSeconds", "--max-run", ""),
    ("idempotencyWindowSeconds", "--idempotency-window", ""),
    ("limits.maxPending", "--max-pending", ""),
    ("limits.maxInFlight", "--max-in-flight", ""),
    ("maxConsumers", "--max-consumers", ""),
    ("limits.claimsPerMinute", "--claims-per-minute", ""),
    ("limits.claimIntervalSeconds", "--claim-interval", " in seconds"),
    ("limits.claimIntervalSecondsPerKey", "--claim-interval-per-key", " in seconds"),
    ("limits.claimBurst", "--claim-burst", ""),
    ("limits.maxPayloadBytes", "--max-payload-bytes", ""),
    ("limits.maxPendingPerKey", "--max-pending-per-key", ""),
    ("limits.maxInFlightPerKey", "--max-in-flight-per-key", ""),
    ("limits.claimsPerMinutePerKey", "--claims-per-minute-per-key", ""),
    ("limits.claimBurstPerKey", "--claim-burst-per-key", ""),
    ("maxInFlight", "--max-in-flight", ""),
    ("claimsPerMinute", "--claims-per-minute", ""),
    ("claimIntervalSeconds", "--claim-interval", " in seconds"),
    ("claimBurst", "--claim-burst", ""),
];

/// Other fields.
const OPTIONS: [FieldFlag; 23] = [
    ("tenant", "--tenant", ""),
    ("all", "--all", ""),
    ("instance", "--instance", ""),
    ("priority", "--priority", ""),
    ("attempts", "--attempts", ""),
    ("states", "--state", ""),
    ("reason", "--reason", ""),
    ("error", "--error", ""),
    ("force", "--force", ""),
    ("webhook", "--webhook", ""),
    ("after", "--after", ""),
    ("level", "--level", ""),
    ("runAt", "--run-at", ""),
    ("maxAttempts", "--max-attempts", ""),
    ("idempotencyKey", "--idempotency-key", ""),
    ("ratePerSecond", "--rate", ""),
    ("savedState", "--saved-state", ""),
    ("delaySeconds", "--delay", " in seconds"),
    ("durationSeconds", "--for", " in seconds"),
    ("extendSeconds", "--extend", " in seconds"),
    ("leaseSeconds", "--lease", " in seconds"),
    ("timeoutMs", "--within", " in milliseconds"),
    ("holdMs", "--hold", " in milliseconds"),
];

/// Formats an error for users of the command line.
pub(crate) fn of_error(error: &Error) -> String {
    match error {
        Error::Refused(problem) => of_problem(problem),
        other => other.to_string(),
    }
}

/// What the user can do about an error.
pub(crate) fn hint(error: &Error) -> Option<String> {
    match error {
        Error::Unavailable(why) if why.starts_with("no server answers") => {
            Some("codeq dev starts a test server; --endpoints or CODEQ_ENDPOINTS names another one".into())
        }
        _ => error.problem().and_then(|problem| Some(with_flag_names(problem.hint.as_ref()?, &problem.code, ""))),
    }
}

/// Like [`of_error`], for a request that the user has written as JSON. Its fields are not flags.
pub(crate) fn of_json_error(error: &Error) -> String {
    match error.problem() {
        Some(Problem { field: Some(field), detail, code, .. }) => format!("{field}: {detail} ({code})"),
        _ => of_error(error),
    }
}

/// Formats the error response of a server.
pub(crate) fn of_problem(problem: &Problem) -> String {
    let code = problem.code.as_str();
    let field = problem.field.as_deref().unwrap_or_default();
    let field = if code == Code::PolicyInvalid.name() { field } else { field.rsplit('.').next().unwrap_or_default() };
    let message = if problem.detail.is_empty() { &problem.error } else { &problem.detail };
    let text = match field {
        "confirm" if code == Code::ConfirmationRequired.name() => {
            "this command deletes tasks permanently: add --yes to confirm, or --dry-run to count the tasks".into()
        }
        "all" if code == Code::ConfirmationRequired.name() => {
            return format!("name a queue, or add --all to delete the dead letters of all queues ({code})");
        }
        "filter" if code == Code::InvalidFilter.name() => {
            "add at least one task filter, for example --queue mail".into()
        }
        _ => of_message(message, code, field),
    };
    match flag(code, field) {
        Some((_, flag, _)) => format!("{text} ({code}, {flag})"),
        None => format!("{text} ({code})"),
    }
}

/// Translates the message of an error response.
pub(crate) fn of_message(message: &str, code: &str, field: &str) -> String {
    if code == Code::MissingCredentials.name() {
        return "the server requires a token: set CODEQ_TOKEN or --token-file; a named profile needs its token-file"
            .into();
    }
    with_flag_names(&message.replace("the header Codeq-Tenant", "--tenant or CODEQ_TENANT"), code, field)
}

/// The flag that sets the field of a policy at `path`, without its dashes.
pub(crate) fn policy_flag(path: &str) -> Option<&'static str> {
    flag(Code::PolicyInvalid.name(), path).map(|(_, flag, _)| flag.trim_start_matches('-'))
}

/// Replaces field names in `text` with their flags: all camelCase names, and `field` if it is the first word.
pub(crate) fn with_flag_names(text: &str, code: &str, field: &str) -> String {
    let is_part = |character: char| character.is_ascii_alphanumeric() || "-_.'\"".contains(character);
    let mut message = String::new();
    for piece in text.split_inclusive(|character| !is_part(character)) {
        let word = piece.trim_end_matches(|character| !is_part(character));
        let is_name = word.bytes().any(|byte| byte.is_ascii_uppercase()) && word.starts_with(char::is_lowercase);
        let is_subject = message.is_empty() && word == field;
        match flag(code, word).filter(|_| is_name || is_subject) {
            Some((_, flag, unit)) => message.extend([flag, unit, &piece[word.len()..]]),
            None => message.push_str(piece),
        }
    }
    message
}

fn flag(code: &str, name: &str) -> Option<&'static FieldFlag> {
    let flags: &[FieldFlag] = match code {
        _ if code == Code::InvalidFilter.name() => &CONDITIONS,
        _ if code == Code::PolicyInvalid.name() => &POLICY,
        _ => &OPTIONS,
    };
    flags.iter().find(|(known, ..)| *known == name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    fn check(code: &str, field: &str, detail: &str, expected: &str) {
        let problem = serde_json::json!({"code": code, "field": field, "detail": detail});
        let problem: Problem = serde_json::from_value(problem).expect("it is one");
        assert_eq!(of_problem(&problem), expected);
    }

    /// Goal: a message names the flag that the user has typed, with the unit of the numbers in it; prose, settings and
    /// values stay as they are.
    #[test]
    fn names_of_requests_become_flags() {
        check(
            "missing_credentials",
            "",
            "send the header Authorization: Bearer <token>",
            "the server requires a token: set CODEQ_TOKEN or --token-file; a named profile needs its token-file \
             (missing_credentials)",
        );
        check(
            "confirmation_required",
            "confirm",
            "to delete the tasks permanently, set confirm to \"mail\"",
            "this command deletes tasks permanently: add --yes to confirm, or --dry-run to count the tasks \
             (confirmation_required)",
        );
        check(
            "invalid_delay",
            "delaySeconds",
            "delaySeconds must be between 0 and 31536000 (queue.maxDelay)",
            "--delay in seconds must be between 0 and 31536000 (queue.maxDelay) (invalid_delay, --delay)",
        );
        check(
            "invalid_filter",
            "priority",
            "priority must be a number or a range such as 3-9, not \"priority\"",
            "--priority-is must be a number or a range such as 3-9, not \"priority\" (invalid_filter, --priority-is)",
        );
        check(
            "invalid_webhook_url",
            "webhook",
            "a webhook is an http or https URL",
            "a webhook is an http or https URL (invalid_webhook_url, --webhook)",
        );
        check(
            "policy_invalid",
            "lease.maxSeconds",
            "lease.maxSeconds must be 0, or between 0.1 and 604800 seconds",
            "--lease-max must be 0, or between 0.1 and 604800 seconds (policy_invalid, --lease-max)",
        );
        check("invalid_command", "command", "a command is short", "a command is short (invalid_command)");
        check("task_not_found", "", "there is no such task", "there is no such task (task_not_found)");
    }

    /// Goal: all flags in the tables exist.
    #[test]
    fn flags_that_are_named_exist() {
        fn flags(command: &clap::Command, known: &mut Vec<String>) {
            known.extend(command.get_arguments().filter_map(|arg| arg.get_long()).map(|long| format!("--{long}")));
            command.get_subcommands().for_each(|below| flags(below, known));
        }
        let mut known = Vec::new();
        flags(&crate::commands::Cli::command(), &mut known);
        for (_, flag, _) in CONDITIONS.iter().chain(&POLICY).chain(&OPTIONS) {
            assert!(known.iter().any(|known| known == flag), "{flag}");
        }
    }
}
