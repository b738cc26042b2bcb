//! Sends one call: signs it, and follows its redirects.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use config::settings::{WebhookSettings, webhook_url};
use config::signing::{self, Secret};
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderValue, LOCATION, RETRY_AFTER};
use reqwest::{Client, RequestBuilder, Url};
use tokio::time::{Instant, timeout, timeout_at};

use crate::webhooks::clients::{Clients, LookUp};

/// Maximum number of redirects.
const REDIRECTS_MAX: usize = 3;

/// Limits for the body of a response. It is read only so that its connection can serve another call.
const BODY_BYTES_MAX: usize = 64 << 10;
const BODY_TIME_MAX: Duration = Duration::from_millis(250);

/// The content of a call.
#[derive(Clone, Debug)]
pub(super) struct Message {
    /// Identifies the call for the receiver. The same for all tries.
    pub(super) id: String,
    /// Selects the secrets.
    pub(super) tenant: Arc<str>,
    /// Signs the call if the settings have no secret for the tenant.
    pub(super) generated: Option<Secret>,
    pub(super) body: Bytes,
    /// Further headers.
    pub(super) headers: HeaderMap,
    /// How far this node's clock is wrong, in milliseconds. Receivers refuse calls with a wrong time.
    pub(super) clock_ahead: i64,
}

/// What a receiver has answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Response {
    pub(super) status: u16,
    pub(super) retry_after: Option<Duration>,
}

/// Sends calls.
pub(super) struct Sender {
    settings: Arc<WebhookSettings>,
    clients: Clients,
}

impl Sender {
    pub(super) fn new(settings: Arc<WebhookSettings>, look_up: LookUp) -> Sender {
        Sender { clients: Clients::new(settings.clone(), look_up), settings }
    }

    /// Posts a message.
    ///
    /// # Errors
    /// There was no response, or the URL is not allowed. The text is for the tenant.
    pub(super) async fn post(&self, url: &str, message: &Message) -> Result<Response, String> {
        let mut url = Url::parse(url).map_err(|why| format!("the URL is not valid: {why}"))?;
        let deadline = Instant::now() + self.settings.timeout.to_std();
        for _ in 0..=REDIRECTS_MAX {
            let client = self.clients.take(&url)?;
            let sent = timeout_at(deadline, self.request(&client, &url, message).send()).await;
            let sent = sent.map_err(|_| format!("no response within {} ms", self.settings.timeout.0))?;
            let response = sent.map_err(|error| {
                let what = if error.is_connect() { "cannot connect" } else { "no valid response" };
                format!("{what}: {}", outbound::cause(&error))
            })?;
            let header = |name| response.headers().get(name).and_then(|value| value.to_str().ok());
            let status = response.status().as_u16();
            let retry_after = header(RETRY_AFTER).and_then(|text| outbound::retry_after(text, SystemTime::now()));
            let next = header(LOCATION).and_then(|location| redirected(&url, location));
            if let Ok(Ok(_)) = timeout(BODY_TIME_MAX, outbound::body(response, BODY_BYTES_MAX)).await {
                self.clients.give_back(&url, client);
            }
            if !matches!(status, 307 | 308) {
                return Ok(Response { status, retry_after });
            }
            url = next.ok_or("the redirect has no usable Location")?;
        }
        Err(format!("more than {REDIRECTS_MAX} redirects"))
    }

    fn request(&self, client: &Client, url: &Url, message: &Message) -> RequestBuilder {
        let Message { id, tenant, generated, body, headers, clock_ahead } = message;
        let now = observe::clock::now().saturating_add_signed(-clock_ahead) / 1_000;
        let mut secrets = self.settings.secrets.of_call(tenant);
        secrets.extend(generated.clone());
        let mut signed = signing::headers(&secrets, id, now, body);
        signed.extend(secrets.first().into_iter().flat_map(|secret| signing::codeq_headers(secret, now, body)));
        let request = client.post(url.clone()).header(CONTENT_TYPE, "application/json").headers(headers.clone());
        signed.into_iter().fold(request, |request, (name, value)| request.header(name, value)).body(body.clone())
    }
}

/// Describes the outcome of a call for people.
pub(super) fn reason(sent: Result<Response, String>) -> String {
    sent.map_or_else(|why| why, |response| format!("status {}", response.status))
}

/// The URL to which a response redirects. `None`: it is not that of a webhook, or it leaves the encryption.
fn redirected(from: &Url, location: &str) -> Option<Url> {
    webhook_url(from.join(location).ok()?.as_str()).filter(|to| to.scheme() == "https" || from.scheme() == "http")
}

/// The headers with the trace context of a task.
pub(super) fn trace_headers(parent: &str, state: &str) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, value) in [("traceparent", parent), ("tracestate", state)] {
        if let Some(value) = HeaderValue::from_str(value).ok().filter(|value| !value.is_empty()) {
            headers.insert(name, value);
        }
    }
    headers
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use config::settings::{Proxy, Targets};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio::task::JoinHandle;

    use super::*;
    use crate::webhooks::clients::Addresses;

    const OK: &str = "HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n";

    fn to_loopback(_: String) -> Addresses {
        Box::pin(async { Ok(vec![IpAddr::from([127, 0, 0, 1])]) })
    }

    fn to_both(_: String) -> Addresses {
        Box::pin(async { Ok(vec![IpAddr::from([127, 0, 0, 1]), IpAddr::from([127, 0, 0, 2])]) })
    }

    fn sender(targets: &str, look_up: LookUp) -> Sender {
        let targets = Targets::parse(targets).unwrap();
        Sender::new(Arc::new(WebhookSettings { targets, ..WebhookSettings::default() }), look_up)
    }

    fn message(clock_ahead: i64) -> Message {
        Message {
            id: "res-1".into(),
            tenant: "acme".into(),
            generated: None,
            body: "{}".into(),
            headers: HeaderMap::new(),
            clock_ahead,
        }
    }

    async fn post(sender: &Sender, url: &str) -> Result<u16, String> {
        sender.post(url, &message(0)).await.map(|response| response.status)
    }

    #[tokio::test]
    async fn the_timestamp_is_corrected_for_a_wrong_clock() {
        let (sender, url) = (sender("127.0.0.0/8", to_loopback), Url::parse("http://127.0.0.1/").unwrap());
        let client = sender.clients.take(&url).unwrap();
        for seconds_ahead in [86_400, 0, -86_400] {
            let agreed = || observe::clock::now() as i64 / 1_000 - seconds_ahead;
            let before = agreed();
            let request = sender.request(&client, &url, &message(seconds_ahead * 1_000)).build().unwrap();
            let stamp = request.headers()["webhook-timestamp"].to_str().unwrap().parse().unwrap();
            assert!((before..=agreed()).contains(&stamp), "{stamp} with a clock {seconds_ahead} s ahead");
        }
    }

    /// A receiver on loopback that answers each connection with the next of these texts, and returns the request lines.
    async fn receiver(answers: Vec<String>) -> (u16, JoinHandle<Vec<String>>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let serve = async move {
            let mut lines = Vec::new();
            for answer in answers {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = Vec::new();
                while !request.ends_with(if request.starts_with(b"CONNECT") { b"\r\n\r\n" } else { b"{}" }) {
                    assert!(stream.read_buf(&mut request).await.unwrap() > 0);
                }
                stream.write_all(answer.as_bytes()).await.unwrap();
                lines.push(String::from_utf8_lossy(&request).lines().next().unwrap().to_owned());
            }
            lines
        };
        (port, tokio::spawn(serve))
    }

    fn assert_unused(listener: TcpListener) {
        assert!(listener.into_std().unwrap().accept().is_err(), "no connection arrived");
    }

    /// Goal: a forbidden address gets no connection: as a literal, by name, or as one of several addresses of a name.
    #[tokio::test]
    async fn forbidden_addresses_are_refused() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let cases: [(&str, &str, LookUp); 3] =
            [("public", "0x7f.1", to_loopback), ("public", "a.test", to_loopback), ("127.0.0.1/32", "a.test", to_both)];
        for (targets, host, look_up) in cases {
            let refused = post(&sender(targets, look_up), &format!("http://{host}:{port}/")).await.unwrap_err();
            assert!(refused.contains("webhook.targets"), "{refused}");
        }
        assert_unused(listener);
    }

    /// Goal: redirects are followed at most three times, and each target is checked.
    #[tokio::test]
    async fn redirects_are_checked() {
        let to = |to: &str| {
            format!("HTTP/1.1 307 There\r\nLocation: {to}\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")
        };
        let sender = sender("127.0.0.1/32", to_loopback);
        let (port, served) = receiver(vec![to("/two"), to("three"), OK.into()]).await;
        assert_eq!(post(&sender, &format!("http://one.test:{port}?x=<\"1\">")).await, Ok(204));
        assert_eq!(
            served.await.unwrap(),
            ["/?x=%3C%221%22%3E", "/two", "/three"].map(|path| format!("POST {path} HTTP/1.1"))
        );
        let forbidden = TcpListener::bind("127.0.0.2:0").await.unwrap();
        let outside = to(&format!("http://{}/", forbidden.local_addr().unwrap()));
        for (answers, error) in [(vec![outside], "webhook.targets"), (vec![to("/"); 4], "more than 3 redirects")] {
            let (port, served) = receiver(answers).await;
            let refused = post(&sender, &format!("http://one.test:{port}/")).await.unwrap_err();
            assert!(refused.contains(error), "{refused}");
            served.await.unwrap();
        }
        assert_unused(forbidden);
    }

    /// Goal: with a proxy, calls reach no other address. Plain ones name their whole URL, encrypted ones request a
    /// tunnel.
    #[tokio::test]
    async fn a_proxy_is_the_only_address_called() {
        let (port, served) = receiver(vec![OK.into(), "HTTP/1.1 403 Forbidden\r\n\r\n".into()]).await;
        let proxy = Proxy::parse(&format!("http://proxy.test:{port}"));
        let sender = Sender::new(Arc::new(WebhookSettings { proxy, ..WebhookSettings::default() }), |host| {
            assert_eq!(host, "proxy.test");
            to_loopback(host)
        });
        assert!(post(&sender, &format!("http://127.0.0.1:{port}/")).await.unwrap_err().contains("webhook.targets"));
        assert_eq!(post(&sender, "http://one.test/hook?x=1").await, Ok(204));
        let refused = post(&sender, "https://two.test/").await.unwrap_err();
        assert!(refused.contains("tunnel"), "{refused}");
        assert_eq!(served.await.unwrap(), ["POST http://one.test/hook?x=1 HTTP/1.1", "CONNECT two.test:443 HTTP/1.1"]);
    }

    #[test]
    fn redirects_never_leave_encryption() {
        let from = Url::parse("https://a.test/x").unwrap();
        assert_eq!(redirected(&from, "/y").unwrap().as_str(), "https://a.test/y");
        for location in ["http://a.test/", "ftp://b.test/", "https://user@b.test/"] {
            assert_eq!(redirected(&from, location), None, "{location}");
        }
    }
}
