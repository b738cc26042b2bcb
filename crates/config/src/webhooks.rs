//! Builds the settings of webhooks.

use std::collections::BTreeMap;

use auth::is_tenant;
use base::Millis;

use crate::notice::Notice;
use crate::settings::{Proxy, Secrets, Targets, WebhookSettings};
use crate::signing::{KEY_BYTES_MIN, PREFIX, Secret};
use crate::values::Values;

const PREVIOUS: &str = "webhook.previousSecrets";
const TENANT_KEYS: &str = "webhook.tenantKeys";
const TENANT_SECRETS: &str = "webhook.tenantSecrets";

/// A shorter shared secret can be guessed from one signed call.
const SHARED_BYTES_MIN: usize = 16;

/// Gives the settings of retries codeQ's defaults if one of them is set under codeQ's name.
pub(crate) fn fit_defaults(values: &mut Values) {
    let names = ["webhook.maxAttempts", "webhook.backoffBase", "webhook.backoffMax"];
    if names.iter().any(|name| values.is_given(name) && values.get(name).as_codeq) {
        values.set_default("webhook.maxAttempts", "5");
        if values.duration("webhook.backoffBase") <= Millis(60_000) {
            values.set_default("webhook.backoffMax", "1m");
        }
    }
}

/// Adds the problems of the secrets.
pub(crate) fn check(values: &Values, notices: &mut Vec<Notice>, problems: &mut Vec<String>) {
    let shared = secrets_of(values).shared;
    let mut refuse = |name: &str, number: usize, what: &str| {
        problems.push(format!("{name} ({}): entry {} {what}", values.get(name).origin, number + 1));
    };
    for (number, key) in lines(values, TENANT_KEYS).enumerate() {
        if key.len() < KEY_BYTES_MIN {
            refuse(TENANT_KEYS, number, &format!("must have at least {KEY_BYTES_MIN} bytes"));
        } else if shared.contains(&Secret::new(key)) {
            refuse(TENANT_KEYS, number, "is a secret that receivers know; create a new key");
        }
    }
    for (number, _) in lines(values, TENANT_SECRETS).enumerate().filter(|(_, line)| own_secret(line).is_none()) {
        let what = format!("must be a tenant, a space and a secret of at least {KEY_BYTES_MIN} bytes");
        refuse(TENANT_SECRETS, number, &what);
    }
    // Several words can be a list or a phrase. A wrong guess would lose a signature, or let receivers guess the phrase.
    for (number, _) in lines(values, PREVIOUS).enumerate().filter(|(_, line)| line.contains(char::is_whitespace)) {
        let what = format!("has several words; use a line for each secret, or {PREFIX} and the Base64 of a phrase");
        refuse(PREVIOUS, number, &what);
    }
    if shared.iter().any(|secret| secret.text().len() < SHARED_BYTES_MIN) {
        notices.push(Notice::weakness(format!(
            "webhook.hmacSecret or a line of {PREVIOUS} has fewer than {SHARED_BYTES_MIN} bytes, so calls can be \
             forged; use {PREFIX} and the Base64 of 32 random bytes"
        )));
    }
    if lines(values, "webhook.hmacSecret").count() > 1 {
        let text = format!("all lines of webhook.hmacSecret form one secret; put earlier secrets into {PREVIOUS}");
        notices.push(Notice::warning(text));
    }
}

pub(crate) fn settings_of(values: &Values) -> WebhookSettings {
    WebhookSettings {
        secrets: secrets_of(values),
        targets: Targets::parse(values.text("webhook.targets")).expect("the table bounds it"),
        proxy: values.maybe_text("webhook.proxy").and_then(Proxy::parse),
        require_tls: values.maybe_flag("webhook.requireTls").unwrap_or(values.flag("auth.strict")),
        timeout: values.duration("webhook.timeout"),
        tries_max: u32::try_from(values.number("webhook.maxAttempts")).expect("the table bounds it"),
        backoff_base: values.duration("webhook.backoffBase"),
        backoff_max: values.duration("webhook.backoffMax"),
        calls_max: values.count("webhook.concurrency"),
        subscription_length: values.duration("subscriptions.ttl"),
        subscription_interval: values.duration("subscriptions.minInterval"),
        subscriptions_max: values.number("subscriptions.maxPerTenant"),
    }
}

fn secrets_of(values: &Values) -> Secrets {
    let current = values.maybe_text("webhook.hmacSecret").map(str::trim).filter(|secret| !secret.is_empty());
    let mut of_tenants = BTreeMap::<String, Vec<Secret>>::new();
    for (tenant, secret) in lines(values, TENANT_SECRETS).filter_map(own_secret) {
        of_tenants.entry(tenant.into()).or_default().push(Secret::new(secret));
    }
    Secrets {
        shared: current.into_iter().chain(lines(values, PREVIOUS)).map(Secret::new).collect(),
        tenant_keys: lines(values, TENANT_KEYS).map(Secret::new).collect(),
        of_tenants,
    }
}

fn lines<'a>(values: &'a Values, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    values.maybe_text(name).unwrap_or_default().lines().map(str::trim).filter(|line| !line.is_empty())
}

fn own_secret(line: &str) -> Option<(&str, &str)> {
    let (tenant, secret) = line.split_once(char::is_whitespace)?;
    (is_tenant(tenant) && secret.trim().len() >= KEY_BYTES_MIN).then(|| (tenant, secret.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Inputs;

    fn with(variables: &[(&str, &str)]) -> Result<WebhookSettings, String> {
        let environment = variables.iter().map(|(name, value)| (name.to_string(), value.into())).collect();
        let values = Inputs { flags: Vec::new(), environment }.read().values;
        let mut problems = Vec::new();
        check(&values, &mut Vec::new(), &mut problems);
        if problems.is_empty() { Ok(settings_of(&values)) } else { Err(problems.join("\n")) }
    }

    #[test]
    fn a_line_of_previous_secrets_is_one_secret() {
        let settings = with(&[("CODEQ_WEBHOOK_PREVIOUS_SECRETS", " horse \r\nwhsec_AAAA\n")]).unwrap();
        assert_eq!(settings.secrets.shared, ["horse", "whsec_AAAA"].map(Secret::new));
    }

    /// Goal: no word of a phrase signs, because a receiver could guess the phrase word by word.
    #[test]
    fn a_line_with_several_words_is_refused() {
        for line in ["whsec_AAAA whsec_BBBB", "correct horse", "first-secret-16b\tother-secret-16b"] {
            let problem = with(&[("CODEQ_WEBHOOK_PREVIOUS_SECRETS", &format!("one\n{line}"))]).unwrap_err();
            assert!(problem.contains("entry 2 has several words"), "{problem}");
        }
    }

    #[test]
    fn a_secret_of_its_own_replaces_the_derived_one_and_weak_ones_are_refused() {
        let (keys, own) = ("CODEQ_WEBHOOK_TENANT_KEYS", "CODEQ_WEBHOOK_TENANT_SECRETS");
        let key = "a key of more than 24 bytes";
        let secrets = with(&[(keys, key), (own, "acme whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw")]).unwrap().secrets;
        assert_eq!(secrets.of_tenant("acme"), [Secret::new("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw")]);
        assert_eq!(secrets.of_tenant("other"), [Secret::new(key).derive("other")]);
        assert!(with(&[(keys, "short")]).unwrap_err().contains("entry 1 must have at least 24 bytes"));
        assert!(with(&[(keys, key), ("CODEQ_WEBHOOK_HMAC_SECRET", key)]).unwrap_err().contains("receivers know"));
        assert!(with(&[(own, "acme short")]).unwrap_err().contains("entry 1 must be a tenant"));
    }

    /// Goal: the last step of a rotation, which empties the file, is accepted.
    #[test]
    fn a_list_of_secrets_can_be_empty() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let environment = vec![("CODEQ_WEBHOOK_PREVIOUS_SECRETS_FILE".into(), file.path().into())];
        let reading = Inputs { flags: Vec::new(), environment }.read();
        assert_eq!(reading.problems, [""; 0]);
        assert_eq!(settings_of(&reading.values).secrets.shared, []);
    }

    #[test]
    fn retries_under_codeqs_names_have_its_defaults() {
        assert_eq!(with(&[]).unwrap(), WebhookSettings::default());
        let settings = with(&[("RESULT_WEBHOOK_BASE_BACKOFF_SECONDS", "3")]).unwrap();
        assert_eq!(
            (settings.tries_max, settings.backoff_base, settings.backoff_max),
            (5, Millis(3_000), Millis(60_000))
        );
    }
}
