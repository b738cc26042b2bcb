//! Webhooks: checks the calls that a receiver gets, and lists and repeats those that have failed.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use data_encoding::BASE64;
use hyper::HeaderMap;
use ring::hmac;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::client::Client;
use crate::error::Error;
use crate::page::{Page, Paging};
use crate::repeat::Repeat;
use crate::request::path_segment;
use crate::task::{State, rfc3339};

/// Limit of the difference between the time of a call and the receiver's clock.
const AGE_MAX: Duration = Duration::from_secs(300);

/// A call of the [webhook](crate::NewTask::webhook) of a task that has ended.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct WebhookCall {
    /// The same for all tries of a call. Ignore an id that the program has processed.
    #[serde(skip)]
    pub id: String,
    /// The id of the task.
    pub task_id: String,
    /// The name of the queue.
    #[serde(rename = "eventType")]
    pub command: String,
    /// The state in which the task has ended.
    pub state: State,
    /// The result, if the worker has returned one.
    pub result: Option<Box<RawValue>>,
    /// The error. May be empty.
    #[serde(default)]
    pub error: String,
    /// The number of attempts.
    #[serde(default)]
    pub attempts: u32,
}

/// The reason why a request is no valid call of a webhook.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidWebhook(String);

impl WebhookCall {
    /// Checks that a request is signed with `secret`, the tenant's or the shared one, and is at most 5 minutes old.
    /// Returns its content. `headers` is the type of the crate `http`, which axum and hyper use.
    ///
    /// # Errors
    /// The secret is empty, or the signature, the time or the body is invalid.
    pub fn read(headers: &HeaderMap, body: &[u8], secret: &str) -> Result<WebhookCall, InvalidWebhook> {
        let id = verify(headers, body, secret, SystemTime::now())?;
        let call = serde_json::from_slice(body).map_err(|why| InvalidWebhook(format!("invalid body: {why}")))?;
        Ok(WebhookCall { id: id.into(), ..call })
    }
}

/// Checks a signature of the specification Standard Webhooks, and returns the id of the call.
fn verify<'a>(headers: &'a HeaderMap, body: &[u8], secret: &str, now: SystemTime) -> Result<&'a str, InvalidWebhook> {
    let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let (id, stamp) = (header("webhook-id"), header("webhook-timestamp"));
    let now = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    if !stamp.parse().is_ok_and(|sent: u64| sent.abs_diff(now) <= AGE_MAX.as_secs()) {
        return Err(InvalidWebhook(format!("its time {stamp:?} is not within {AGE_MAX:?} of this clock")));
    }
    let decoded = secret.strip_prefix("whsec_").and_then(|secret| BASE64.decode(secret.as_bytes()).ok());
    let key = decoded.as_deref().unwrap_or(secret.as_bytes());
    if key.is_empty() {
        return Err(InvalidWebhook("the secret is empty".into()));
    }
    let (key, signed) = (hmac::Key::new(hmac::HMAC_SHA256, key), [id.as_bytes(), stamp.as_bytes(), body].join(&b'.'));
    let signatures = header("webhook-signature").split(' ').filter_map(|signature| signature.strip_prefix("v1,"));
    let mut tags = signatures.filter_map(|signature| BASE64.decode(signature.as_bytes()).ok());
    if tags.any(|tag| hmac::verify(&key, &signed, &tag).is_ok()) {
        Ok(id)
    } else {
        Err(InvalidWebhook("it is not signed with the secret".into()))
    }
}

impl fmt::Display for InvalidWebhook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "invalid call of a webhook: {}", self.0)
    }
}

impl std::error::Error for InvalidWebhook {}

/// The result of a task that its webhook has not accepted.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct PendingWebhook {
    /// The id of the task.
    pub task_id: String,
    /// The name of the queue.
    pub command: String,
    /// The URL.
    pub webhook: String,
    /// `PENDING`, or `FAILED` if the server has given up.
    pub state: String,
    /// The number of calls so far.
    pub tries: u32,
    /// Why the last call failed. May be empty.
    #[serde(default)]
    pub error: String,
}

/// Selects results for [`Client::redeliver_many`]. Without conditions, it selects all that have failed.
#[derive(Clone, Debug, Default)]
pub struct WebhookFilter(BTreeMap<&'static str, String>);

impl WebhookFilter {
    /// Results that wait for their next try, instead of failed ones.
    #[must_use]
    pub fn pending(self) -> WebhookFilter {
        self.and("state", "PENDING")
    }

    /// Only results of this queue.
    #[must_use]
    pub fn command(self, command: &str) -> WebhookFilter {
        self.and("command", command)
    }

    /// Only URLs that begin with this text.
    #[must_use]
    pub fn url_prefix(self, prefix: &str) -> WebhookFilter {
        self.and("urlPrefix", prefix)
    }

    /// Only tasks that ended at or after this time.
    #[must_use]
    pub fn finished_after(self, time: SystemTime) -> WebhookFilter {
        self.and("finishedAfter", &rfc3339(time))
    }

    /// Only tasks that ended before this time.
    #[must_use]
    pub fn finished_before(self, time: SystemTime) -> WebhookFilter {
        self.and("finishedBefore", &rfc3339(time))
    }

    fn and(mut self, name: &'static str, value: &str) -> WebhookFilter {
        self.0.insert(name, value.into());
        self
    }
}

/// These calls require an administrator's token.
impl Client {
    /// Lists the results that wait for their webhook, or that it has not accepted.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn pending_webhooks(&self, paging: &Paging) -> Result<Page<PendingWebhook>, Error> {
        self.page("/v1/codeq/webhooks", "webhooks", &[], paging).await
    }

    /// Sends the result of the ended task `id` to its webhook again.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn redeliver(&self, id: &str) -> Result<PendingWebhook, Error> {
        let path = format!("/v1/codeq/tasks/{}/redeliver", path_segment(id));
        self.ask(&self.post(&path, Bytes::from_static(b"{}"), Repeat::IfDefinite)?).await
    }

    /// Sends the results that meet all conditions again, and returns their number.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn redeliver_many(&self, filter: &WebhookFilter) -> Result<u64, Error> {
        #[derive(Deserialize)]
        struct Counts {
            redelivered: u64,
        }
        let body = Bytes::from(serde_json::json!(filter.0).to_string());
        let counts: Counts = self.ask(&self.post("/v1/codeq/webhooks/redeliver", body, Repeat::IfDefinite)?).await?;
        Ok(counts.redelivered)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The vector is that of the reference libraries of the specification.
    #[test]
    fn only_a_recent_call_with_the_right_signature_is_valid() {
        let (secret, body, sent) =
            ("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", br#"{"test": 2432232314}"#, 1_614_265_330);
        let mut headers = HeaderMap::new();
        headers.insert("webhook-id", "msg_p5jXN8AQM9LWM0D4loKWxJek".parse().unwrap());
        headers.insert("webhook-timestamp", sent.into());
        headers.insert("webhook-signature", "v1,AAAA v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=".parse().unwrap());
        let check =
            |body: &[u8], secret, now: u64| verify(&headers, body, secret, UNIX_EPOCH + Duration::from_secs(now));
        assert_eq!(check(body, secret, sent + 300), Ok("msg_p5jXN8AQM9LWM0D4loKWxJek"));
        assert!(check(body, secret, sent + 301).is_err() && check(body, secret, sent - 301).is_err());
        assert!(check(b"{}", secret, sent).is_err() && check(body, "other", sent).is_err());
        assert_eq!(check(body, "", sent), Err(InvalidWebhook("the secret is empty".into())));
    }
}
