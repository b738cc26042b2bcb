//! Reads the preference `return` of the header `Prefer` (RFC 7240). The server ignores all others.

use hyper::HeaderMap;

/// The form of the response that a client prefers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Return {
    /// The whole task or result.
    Representation,
    /// Without the payload or the result that the request contains.
    Minimal,
}

impl Return {
    /// Returns the preference of a request.
    pub(crate) fn of(headers: &HeaderMap) -> Return {
        if value(headers, "return") == Some("minimal") { Return::Minimal } else { Return::Representation }
    }
}

/// Returns the value of a preference, without its quotes. If the request repeats the preference, the first one counts.
fn value<'a>(headers: &'a HeaderMap, wanted: &str) -> Option<&'a str> {
    let lines = headers.iter().filter(|(name, _)| name.as_str() == "prefer");
    let value = lines.filter_map(|(_, line)| line.to_str().ok()).flat_map(preferences).find_map(|preference| {
        let (name, value) = preference.split(';').next()?.split_once('=')?;
        name.trim_ascii().eq_ignore_ascii_case(wanted).then(|| value.trim_ascii())
    })?;
    Some(value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(value))
}

/// Splits a header at each comma outside a quoted string.
fn preferences(line: &str) -> impl Iterator<Item = &str> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    line.split(move |character| {
        is_quoted ^= character == '"' && !is_escaped;
        is_escaped = is_quoted && character == '\\' && !is_escaped;
        character == ',' && !is_quoted
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn preference(lines: &[&'static str]) -> Return {
        let mut headers = HeaderMap::new();
        for line in lines {
            headers.append("prefer", line.parse().expect("a header value"));
        }
        Return::of(&headers)
    }

    /// Goal: each spelling that RFC 7240 allows is understood, and no other preference is mistaken for it.
    #[test]
    fn only_the_first_return_counts() {
        for minimal in [
            &["return=minimal"][..],
            &["Return = \"minimal\"; a=b"],
            &["wait=5,return=minimal, return=representation"],
            &["respond-async", "return=minimal"],
            &[r#"a="\",\\", return=minimal"#],
        ] {
            assert_eq!(preference(minimal), Return::Minimal, "{minimal:?}");
        }
        for other in [
            &[][..],
            &["return"],
            &["return=minimally"],
            &["return=representation", "return=minimal"],
            &["a; return=minimal"],
            &["a=\"b,return=minimal,c\""],
        ] {
            assert_eq!(preference(other), Return::Representation, "{other:?}");
        }
    }
}
