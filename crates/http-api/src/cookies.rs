//! The cookies of the dashboard. They hold its whole session, so every node of the cluster can continue it. Scripts
//! cannot read them, and browsers do not send them from other sites.

use api::{ApiResult, Code, Problem};
use hyper::HeaderMap;
use hyper::header::{COOKIE, HeaderName, HeaderValue, ORIGIN, SET_COOKIE};
use service::shards::Node;
use transport::Source;

use crate::path::decode;
use crate::site::Site;

/// Maximum size of a cookie's value. Browsers store 4,096 bytes with its name and attributes.
const PART_BYTES_MAX: usize = 3_800;

/// Maximum number of cookies for one value. Two such values fit into the default of `http.maxHeaderBytes`.
const PARTS_MAX: usize = 3;

/// A value that the browser keeps.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Cookie {
    /// The token that authenticates requests.
    Token,
    /// The refresh token of a single sign-on.
    Refresh,
    /// The secret that ties a single sign-on to the browser that started it.
    Secret,
}

impl Cookie {
    /// Returns the value that a request sends.
    pub(crate) fn read(self, node: &Node, headers: &HeaderMap) -> Option<String> {
        headers.get(COOKIE)?;
        let value: String = (0..PARTS_MAX).map_while(|part| find(headers, &self.name(node, part))).collect();
        decode(&value).map(String::from)
    }

    /// Cookies do not distinguish ports, so the name contains the cluster.
    fn name(self, node: &Node, part: usize) -> String {
        let cluster = node.cluster().map_or_else(|| "unjoined".into(), |cluster| cluster.id.to_string());
        let kind = match self {
            Cookie::Token => "",
            Cookie::Refresh => "-refresh",
            Cookie::Secret => "-secret",
        };
        if part == 0 { format!("codeq-{cluster}{kind}") } else { format!("codeq-{cluster}{kind}-{part}") }
    }

    /// The routes that receive the cookie.
    fn path(self) -> &'static str {
        match self {
            Cookie::Token => "/",
            Cookie::Refresh | Cookie::Secret => "/ui/",
        }
    }
}

/// The cookies of a request, and the changes that its response makes to them.
pub(crate) struct Jar<'a> {
    node: &'a Node,
    request: &'a HeaderMap,
    prefix: String,
    changes: Vec<HeaderValue>,
}

impl<'a> Jar<'a> {
    pub(crate) fn new(node: &'a Node, site: &Site, request: &'a HeaderMap, from: Source) -> Jar<'a> {
        Jar { node, request, prefix: site.prefix(request, from).into_owned(), changes: Vec::new() }
    }

    /// Returns the value that the request sends.
    pub(crate) fn get(&self, cookie: Cookie) -> Option<String> {
        cookie.read(self.node, self.request)
    }

    /// Stores a value until the browser closes.
    pub(crate) fn set(&mut self, cookie: Cookie, value: &str) -> ApiResult<()> {
        let value = escaped(value);
        let bytes_max = PARTS_MAX * PART_BYTES_MAX;
        if value.len() > bytes_max {
            let detail = format!("the token has {} bytes; the dashboard's cookies hold {bytes_max}", value.len());
            return Err(Box::new(Problem::new(Code::TokenTooLong, detail).field("token")));
        }
        for (part, piece) in value.as_bytes().chunks(PART_BYTES_MAX).enumerate() {
            self.write(cookie, part, &String::from_utf8_lossy(piece), "");
        }
        self.remove_from(cookie, value.len().div_ceil(PART_BYTES_MAX));
        Ok(())
    }

    pub(crate) fn remove(&mut self, cookie: Cookie) {
        self.remove_from(cookie, 0);
    }

    /// The headers of the response.
    pub(crate) fn into_headers(self) -> impl Iterator<Item = (HeaderName, HeaderValue)> {
        self.changes.into_iter().map(|change| (SET_COOKIE, change))
    }

    fn remove_from(&mut self, cookie: Cookie, first: usize) {
        for part in first..PARTS_MAX {
            if find(self.request, &cookie.name(self.node, part)).is_some() {
                self.write(cookie, part, "", "; Max-Age=0");
            }
        }
    }

    fn write(&mut self, cookie: Cookie, part: usize, value: &str, end: &str) {
        // The browser tells in `Origin` whether it uses TLS, also through a proxy.
        let is_encrypted = self.request.get(ORIGIN).is_some_and(|origin| origin.as_bytes().starts_with(b"https://"));
        let secure = if is_encrypted { "; Secure" } else { "" };
        let (name, prefix, path) = (cookie.name(self.node, part), &self.prefix, cookie.path());
        let text = format!("{name}={value}; Path={prefix}{path}; HttpOnly; SameSite=Strict{secure}{end}");
        self.changes.push(HeaderValue::try_from(text).expect("the parts need no escapes"));
    }
}

/// The value of one cookie of a request, still escaped.
fn find<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let lines = headers.get_all(COOKIE).iter().filter_map(|line| line.to_str().ok());
    let mut cookies = lines.flat_map(|line| line.split(';')).filter_map(|cookie| cookie.trim().split_once('='));
    cookies.find(|(known, value)| *known == name && !value.is_empty()).map(|(_, value)| value)
}

/// Escapes what a cookie cannot contain.
fn escaped(token: &str) -> String {
    let mut value = String::with_capacity(token.len());
    for byte in token.bytes() {
        match byte {
            b'%' | b'"' | b',' | b';' | b'\\' | 0..=0x20 | 0x7f.. => value.push_str(&format!("%{byte:02x}")),
            _ => value.push(char::from(byte)),
        }
    }
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_token_fits_a_cookie() {
        for token in ["plain.Token-1_=", "a b;c,d%41\"\\", "schlüssel"] {
            let value = escaped(token);
            assert!(value.bytes().all(|byte| byte.is_ascii_graphic() && !b"\",;\\".contains(&byte)), "{value}");
            assert_eq!(decode(&value).as_deref(), Some(token));
        }
    }
}
