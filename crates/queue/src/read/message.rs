//! Splits the message of an error into its fixed text and its values, such as order numbers.
//!
//! A status code is fixed text. Only the words around a number can show that it is one: 404 is an order number too.

/// Number of pieces of a message that count: about 100 words. A limit in bytes would depend on the values.
const PIECES_MAX: usize = 200;

/// After these words, a number below 1,000 is a status code.
const BEFORE_STATUS: [&str; 7] = ["status", "status code", "status_code", "statuscode", "exit code", "errno", "signal"];

/// After these words, a number from 400 to 599 is a status code.
const BEFORE_HTTP_STATUS: [&str; 18] = [
    "http",
    "http/1.1",
    "http/2",
    "http code",
    "error code",
    "response code",
    "with code",
    "error",
    "response",
    "answered",
    "replied",
    "responded",
    "returned",
    "answered with",
    "replied with",
    "responded with",
    "failed with",
    "request failed",
];

/// Before these words, a number from 400 to 599 is a status code.
const AFTER_HTTP_STATUS: [&str; 2] = [" Client Error", " Server Error"];

/// After these words, a quoted name without digits is a part of the program or of its database.
const BEFORE_NAME: [&str; 7] =
    ["(reading", "(setting", "attribute", "property", "module named", "column", "constraint"];

/// The names in a date such as `Tue Nov 14 2023` or `Tue, 14 Nov 2023`.
const DAYS: [&str; 7] = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];
const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

/// A word, a quoted part, or any other single character.
#[derive(Clone, Copy, Debug)]
pub(super) struct Piece<'a> {
    pub(super) text: &'a str,
    /// Whether it can differ between two occurrences of one error.
    pub(super) is_value: bool,
}

/// Returns the first pieces of a message.
pub(super) fn pieces(message: &str) -> impl Iterator<Item = Piece<'_>> {
    let mut place = 0;
    let next = move || {
        let (before, rest) = message.split_at(place);
        let character = Piece { text: &rest[..rest.chars().next()?.len_utf8()], is_value: false };
        let piece = quoted(before, rest).or_else(|| address(rest)).or_else(|| word(before, rest)).unwrap_or(character);
        place += piece.text.len();
        Some(piece)
    };
    std::iter::from_fn(next).take(PIECES_MAX)
}

fn quoted<'a>(before: &str, rest: &'a str) -> Option<Piece<'a>> {
    let mark = rest.chars().next().filter(|mark| matches!(mark, '"' | '`' | '\''))?;
    if mark == '\'' && before.ends_with(char::is_alphanumeric) {
        return None;
    }
    let (inner, _) = rest[1..].split_once(mark)?;
    let is_fixed = if has_digit(inner) {
        // As in '402 Payment Required'.
        let (number, reason) = inner.split_once(' ').unwrap_or((inner, ""));
        is_status(before, number, "") && !has_digit(reason)
    } else {
        ends_with_any(before, &BEFORE_NAME) || follows_code(before)
    };
    Some(Piece { text: &rest[..inner.len() + 2], is_value: !is_fixed })
}

/// Reads an email address.
fn address(rest: &str) -> Option<Piece<'_>> {
    let text = &rest[..rest.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || b"._+-@".contains(byte)).count()];
    (text.find('@')? > 0).then_some(Piece { text, is_value: true })
}

/// Words are ASCII, because some scripts have no spaces around a number. Fractions and times are one word.
fn word<'a>(before: &str, rest: &'a str) -> Option<Piece<'a>> {
    let bytes = rest.as_bytes();
    let is_digit = |place: usize| bytes.get(place).is_some_and(u8::is_ascii_digit);
    let belongs = |&place: &usize| match bytes[place] {
        b'_' | b'-' => true,
        b'.' | b',' | b':' => place > 0 && is_digit(place - 1) && is_digit(place + 1),
        byte => byte.is_ascii_alphanumeric(),
    };
    let text = &rest[..(0..bytes.len()).take_while(belongs).count()];
    let is_hexadecimal = text.len() >= 8 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let after = &rest[text.len()..];
    let is_variable = has_digit(text) && !is_status(before, text, after) && !is_error_code(before, text);
    let is_value = is_hexadecimal || is_variable || is_in_date(text, after);
    (!text.is_empty()).then_some(Piece { text, is_value })
}

fn has_digit(text: &str) -> bool {
    text.bytes().any(|byte| byte.is_ascii_digit())
}

fn is_status(before: &str, word: &str, after: &str) -> bool {
    let Ok(number @ 0..1_000) = word.parse::<u16>() else { return false };
    let is_http = follows_code(before)
        || ends_with_any(before, &BEFORE_HTTP_STATUS)
        || AFTER_HTTP_STATUS.iter().any(|words| after.starts_with(*words));
    ends_with_any(before, &BEFORE_STATUS) || ((400..600).contains(&number) && is_http)
}

/// Returns whether a text ends with the word "code" alone. After another word, as in "coupon code", it can be anything.
fn follows_code(before: &str) -> bool {
    let head = before.trim_end_matches(|c: char| !c.is_alphanumeric()).trim_end_matches(char::is_alphanumeric);
    ends_with_any(before, &["code"]) && !head.trim_end().ends_with(char::is_alphabetic)
}

/// As in `error P2002`: one or two capitals and a number, directly after that word.
fn is_error_code(before: &str, word: &str) -> bool {
    let number = word.trim_start_matches(|c: char| c.is_ascii_uppercase());
    let is_code = (1..=2).contains(&(word.len() - number.len())) && number.parse::<u16>().is_ok();
    is_code
        && before.strip_suffix(' ').is_some_and(|before| !before.ends_with(':') && ends_with_any(before, &["error"]))
}

fn is_in_date(word: &str, after: &str) -> bool {
    let next = after.trim_start_matches([',', ' ']);
    let has_number = next.starts_with(|c: char| c.is_ascii_digit());
    let has_month = || next.get(..3).is_some_and(|name| MONTHS.contains(&name));
    (MONTHS.contains(&word) && has_number) || (DAYS.contains(&word) && (has_number || has_month()))
}

/// Returns whether the last words of `text` are one of `phrases`, in any letter case.
fn ends_with_any(text: &str, phrases: &[&str]) -> bool {
    let text = text.trim_end_matches([' ', ':', '=', '(', '[', '"', '\'']);
    phrases.iter().any(|phrase| {
        let parts = text.split_at_checked(text.len().saturating_sub(phrase.len()));
        parts.is_some_and(|(head, tail)| tail.eq_ignore_ascii_case(phrase) && !head.ends_with(char::is_alphanumeric))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pattern(message: &str) -> String {
        pieces(message).map(|piece| if piece.is_value { "#" } else { piece.text }).collect()
    }

    #[test]
    fn values_are_masked_and_status_codes_stay() {
        for (message, expected) in [
            ("", ""),
            ("order 404 not found after 1.5s, balance -3.", "order # not found after #, balance #."),
            ("402 Client Error for order 402", "402 Client Error for order #"),
            ("bad coupon code 401 (code=402), error code 403", "bad coupon code # (code=402), error code 403"),
            ("Request failed: 429, payment failed: 429", "Request failed: 429, payment failed: #"),
            ("Prisma error P2002 for P2002, Error: A17", "Prisma error P2002 for #, Error: #"),
            (r#"{"code":"NO_STOCK"}, coupon code 'SUN'"#, r#"{#:"NO_STOCK"}, coupon code #"#),
            ("Tue Nov 14 2023 or Tue, 14 Nov 2023 is taken by May", "# # # # or #, # # # is taken by May"),
            ("KeyError: 404", "KeyError: #"),
            ("provider answered 402 for order 402", "provider answered 402 for order #"),
            ("HTTP 503 from 10.0.0.17:8080", "HTTP 503 from #"),
            ("[Errno 2] no file '/tmp/a b'", "[Errno 2] no file #"),
            (r#"{"status": 429, "id": 429}"#, "{#: 429, #: #}"),
            ("Client error '402 Payment Required' for 'x'", "Client error '402 Payment Required' for #"),
            ("undefined (reading 'zip'), (reading '17')", "undefined (reading 'zip'), (reading #)"),
            ("can't mail ada.l@example.com about ch_3Nx or deadbeef", "can't mail # about # or #"),
            ("task 0193a5c0-0000-8000-8000-0000deadbeef is 'gone", "task # is 'gone"),
            ("订单404失败 'é'", "订单#失败 #"),
        ] {
            assert_eq!(pattern(message), expected);
        }
    }

    #[test]
    fn the_limit_does_not_depend_on_the_values() {
        let long = |order: u32| pattern(&format!("{order}{}", " a".repeat(PIECES_MAX)));
        assert_eq!((long(1).len(), long(1)), (PIECES_MAX, long(1_000_000)));
    }
}
