//! Reads requests by the rules that all routes share.

use std::borrow::Cow;
use std::sync::{Arc, OnceLock};

use api::json::Object;
use api::v1::NoBody;
use api::{ApiResult, Code, Problem, names};
use auth::{Action, Principal};
use base::Millis;
use bytes::Bytes;
use config::settings::Dialect;
use hyper::HeaderMap;
use hyper::header::HeaderValue;
use hyper::http::request::Parts;
use serde::de::Deserialize;
use service::caller::{Caller, Transport};
use service::checks::no_unknown_field;
use service::dialect;
use service::error::invalid_body;
use service::warnings::Warnings;
use transport::Source;

use crate::compat::dialect::codeq_header;
use crate::headers;

/// An authenticated request with its complete body.
pub(crate) struct Call {
    /// Boxed, because each future on the way to the handler would hold a copy.
    pub(crate) head: Box<Parts>,
    pub(crate) body: Bytes,
    pub(crate) principal: Arc<Principal>,
    pub(crate) action: Action,
    pub(crate) dialect: Dialect,
    pub(crate) from: Source,
    pub(crate) warnings: Warnings,
    /// What the audit line says about the object beside its path.
    pub(crate) object: OnceLock<String>,
}

impl Call {
    /// The client, as the service sees it.
    pub(crate) fn caller(&self) -> Caller<'_> {
        Caller {
            principal: &self.principal,
            action: self.action,
            dialect: self.dialect,
            transport: Transport::Http,
            warnings: &self.warnings,
        }
    }

    /// Shortens the wait of a long poll, so that it ends with the token.
    pub(crate) fn wait(&self, requested: Millis) -> Millis {
        self.principal.time_left().map_or(requested, |left| requested.min(Millis(left.as_millis() as u64)))
    }

    /// Parses the body as JSON. An empty body and `null` count as an object without fields.
    pub(crate) fn json<'a, T: Object + Deserialize<'a> + Default>(&'a self) -> ApiResult<T> {
        if self.body.iter().all(u8::is_ascii_whitespace) {
            return Ok(T::default());
        }
        if api::json::is_too_deep(&self.body) {
            return Err(invalid_body("the JSON in the body has more than 128 nested levels"));
        }
        // The parser does not validate values that it skips, so check the whole text first.
        let text = std::str::from_utf8(&self.body).map_err(|_| invalid_body("the body is not valid UTF-8"))?;
        let parsed: Option<T> = serde_json::from_str(text).map_err(|error| {
            if api::json::is_too_long(&error) {
                let detail = format!("a list in the body has more than {} items", api::json::ITEMS_MAX);
                return Box::new(Problem::new(Code::BatchTooLarge, detail));
            }
            invalid_body(format!("the body is not valid for this route: {error}"))
        })?;
        let object = parsed.unwrap_or_default();
        self.check_names(&object)?;
        Ok(object)
    }

    /// Checks an object for a field whose name is a misspelling of a known field.
    pub(crate) fn check_names(&self, object: &impl Object) -> ApiResult<()> {
        object.mistakes().iter().try_for_each(|mistake| dialect::check(self.dialect, mistake, &self.warnings))
    }

    /// Parses the JSON body of a route that has required fields. Rejects an empty body.
    pub(crate) fn required_json<'a, T: Object + Deserialize<'a> + Default>(&'a self) -> ApiResult<T> {
        if self.body.iter().all(u8::is_ascii_whitespace) {
            return Err(invalid_body("the body is empty; send a JSON object"));
        }
        self.json()
    }

    /// Rejects `null` in one of the fields `names`, whose absence would make the request change more.
    pub(crate) fn refuse_nulls(&self, names: &[&str]) -> ApiResult<()> {
        let fields: serde_json::Map<String, serde_json::Value> = serde_json::from_slice(&self.body).unwrap_or_default();
        let is_null =
            |name: &str| fields.iter().any(|(given, value)| given.eq_ignore_ascii_case(name) && value.is_null());
        names.iter().find(|name| is_null(name)).map_or(Ok(()), |name| {
            let detail = format!("{name} is null; give it a value, or leave it out");
            Err(Box::new(Problem::new(Code::InvalidField, detail).field(*name)))
        })
    }

    /// Rejects a body that has any field.
    pub(crate) fn no_body(&self) -> ApiResult<()> {
        no_unknown_field(self.json::<NoBody<'_>>()?.unknown.as_deref())
    }

    /// Names and values of the query parameters, in order and still escaped.
    pub(crate) fn pairs(&self) -> impl DoubleEndedIterator<Item = (&str, &str)> {
        pairs(&self.head)
    }

    /// All query parameters, in order and unescaped, with their names in camelCase.
    pub(crate) fn parameters(&self) -> impl Iterator<Item = (Cow<'_, str>, Cow<'_, str>)> {
        let camel_case = |name| match unescape(name) {
            Cow::Borrowed(name) => names::camel_case(name),
            Cow::Owned(name) => names::camel_case(&name).into_owned().into(),
        };
        self.pairs().map(move |(name, value)| (camel_case(name), unescape(value)))
    }

    /// The unescaped value of the last query parameter with this name, given in camelCase. Its letter case is ignored.
    pub(crate) fn query(&self, name: &str) -> Option<Cow<'_, str>> {
        let is_one = |known| names::camel_case(known).eq_ignore_ascii_case(name);
        self.pairs().rfind(|(known, _)| is_one(known)).map(|(_, value)| unescape(value))
    }

    /// The names of the query parameters other than those that every write accepts.
    pub(crate) fn other_parameters(&self) -> impl Iterator<Item = Cow<'_, str>> {
        self.parameters().map(|(name, _)| name).filter(|name| !matches!(&**name, "redirect" | "tenant"))
    }

    /// Warns of query parameters on a route that takes all its fields from the body.
    pub(crate) fn warn_of_parameters(&self) {
        self.other_parameters().for_each(|name| self.warnings.unknown(&name));
    }

    /// The value of a header, if it is text.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        headers::first(&self.head.headers, name)?.to_str().ok()
    }

    /// Whether the client asks for JSON on a route that returns text by default.
    pub(crate) fn accepts_json(&self) -> bool {
        let accept = self.head.headers.get(hyper::header::ACCEPT).and_then(|accept| accept.to_str().ok());
        accept.is_some_and(|accept| accept.contains("application/json"))
    }

    /// The query parameter `name`, or else the header `header`.
    pub(crate) fn query_or_header(&self, name: &str, header: &str) -> Option<Cow<'_, str>> {
        self.query(name).or_else(|| {
            let value = codeq_header(&self.head.headers, header)?;
            value.to_str().ok().map(|text| Cow::Borrowed(text.trim()))
        })
    }
}

/// Names and values of the query parameters, in order and still escaped.
fn pairs(head: &Parts) -> impl DoubleEndedIterator<Item = (&str, &str)> {
    let pairs = head.uri.query().into_iter().flat_map(|query| query.split('&')).filter(|pair| !pair.is_empty());
    pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

/// The tenant that a request names, with the query parameter `tenant` or with a header.
pub(crate) fn named_tenant(head: &Parts) -> Option<Cow<'_, str>> {
    named_tenants(head).next()
}

/// Each name that a request gives for its tenant.
pub(crate) fn named_tenants(head: &Parts) -> impl Iterator<Item = Cow<'_, str>> {
    let header = codeq_header(&head.headers, "x-codeq-tenant");
    let header = header.map(|value| String::from_utf8_lossy(value.as_bytes().trim_ascii()));
    pairs(head).filter(|(name, _)| *name == "tenant").map(|(_, value)| unescape(value)).chain(header)
}

/// Decodes `+` and percent escapes. Replaces invalid UTF-8 with U+FFFD.
fn unescape(text: &str) -> Cow<'_, str> {
    if !text.contains(['%', '+']) {
        return text.into();
    }
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((byte, tail)) = rest.split_first() {
        rest = tail;
        let escaped = tail.get(..2).and_then(|digits| u8::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok());
        match (byte, escaped) {
            (b'+', _) => bytes.push(b' '),
            (b'%', Some(decoded)) => {
                bytes.push(decoded);
                rest = &tail[2..];
            }
            _ => bytes.push(*byte),
        }
    }
    Cow::Owned(String::from_utf8_lossy(&bytes).into_owned())
}

/// The value of `X-Request-Id` if it is valid, or else 32 random hexadecimal digits.
pub(crate) fn request_id(headers: &HeaderMap, random: impl FnOnce() -> [u64; 2]) -> HeaderValue {
    let usable = |value: &&HeaderValue| {
        (1..=128).contains(&value.len()) && value.as_bytes().iter().all(|byte| (0x20..0x7f).contains(byte))
    };
    headers::first(headers, "x-request-id").filter(usable).cloned().unwrap_or_else(|| {
        let mut text = [0; 32];
        let bytes = random().into_iter().flat_map(u64::to_be_bytes);
        for (pair, byte) in text.as_chunks_mut().0.iter_mut().zip(bytes) {
            let digit = |half: u8| b"0123456789abcdef"[usize::from(half)];
            *pair = [digit(byte >> 4), digit(byte & 0xf)];
        }
        HeaderValue::from_bytes(&text).expect("hexadecimal digits")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_keeps_its_id_if_it_is_printable() {
        let id = |value: &[u8]| {
            let mut headers = HeaderMap::new();
            headers.insert("x-request-id", HeaderValue::from_bytes(value).expect("a header value"));
            request_id(&headers, || [0, 0xab]).to_str().expect("it is printable").to_owned()
        };
        assert_eq!(id(b"order-7 again"), "order-7 again");
        for replaced in [&b""[..], b"caf\xc3\xa9", &[b'x'; 129]] {
            assert_eq!(id(replaced), "000000000000000000000000000000ab");
        }
    }

    #[test]
    fn query_texts_are_unescaped() {
        for (text, plain) in
            [("a+b", "a b"), ("a%20b", "a b"), ("%", "%"), ("%zz", "%zz"), ("%ff", "\u{fffd}"), ("plain", "plain")]
        {
            assert_eq!(unescape(text), plain);
        }
    }
}
