//! The fingerprints of version 0.4, which ignore stacks and status codes. Filters accept them, and stored bulk
//! operations contain them, so their values must not change.

use std::hash::Hasher;

use siphasher::sip::SipHasher24;

use crate::read::summary::headline;

/// Number of characters of an error that its fingerprint uses.
const FINGERPRINT_CHARS: usize = 200;

/// Returns the fingerprint of an error. Errors of a queue share it if they have the same type `kind`, which may be
/// empty, and their messages differ only in numbers, ids and quoted names. Of a stack trace, only the line that names
/// the exception counts.
pub fn fingerprint(command: &str, kind: &str, message: &str) -> u64 {
    let mut hasher = SipHasher24::new();
    hasher.write(command.as_bytes());
    hasher.write_u8(0);
    hasher.write(pattern(headline(message)).as_bytes());
    if !kind.is_empty() {
        // No text contains this byte.
        hasher.write_u8(0xff);
        hasher.write(kind.as_bytes());
    }
    hasher.finish()
}

/// Returns the beginning of an error with a placeholder for each variable part.
fn pattern(error: &str) -> String {
    let text: Vec<char> = error.chars().take(FINGERPRINT_CHARS).flat_map(char::to_lowercase).collect();
    let mut pattern = String::new();
    let mut place = 0;
    while let Some(character) = text.get(place) {
        let after_word = place > 0 && text[place - 1].is_alphanumeric();
        let length = quoted(&text[place..], after_word)
            .or_else(|| if after_word { None } else { uuid(&text[place..]).or_else(|| hexadecimal(&text[place..])) })
            .or_else(|| digits(&text[place..]));
        match length {
            Some(length) => {
                pattern.push('#');
                place += length;
            }
            None => {
                pattern.push(*character);
                place += 1;
            }
        }
    }
    pattern
}

/// Returns the length of a quoted part that begins here. An apostrophe within a word does not begin one.
fn quoted(text: &[char], after_word: bool) -> Option<usize> {
    let mark = *text.first().filter(|mark| matches!(mark, '"' | '`' | '\''))?;
    let end = text[1..].iter().position(|character| *character == mark)?;
    (mark != '\'' || !after_word).then_some(end + 2)
}

fn uuid(text: &[char]) -> Option<usize> {
    let is_one = |(place, character): (usize, &char)| match place {
        8 | 13 | 18 | 23 => *character == '-',
        _ => character.is_ascii_hexdigit(),
    };
    text.get(..36).filter(|text| text.iter().enumerate().all(is_one)).map(|_| 36)
}

/// Returns the length of a sequence of at least eight hexadecimal digits that is not a word, with its prefix `0x`.
fn hexadecimal(text: &[char]) -> Option<usize> {
    let prefix = if text.starts_with(&['0', 'x']) { 2 } else { 0 };
    let digits = text[prefix..].iter().take_while(|character| character.is_ascii_hexdigit()).count();
    let length = prefix + digits;
    let is_word = text.get(length).is_some_and(|next| next.is_alphanumeric());
    (digits >= 8 && !is_word).then_some(length)
}

fn digits(text: &[char]) -> Option<usize> {
    let length = text.iter().take_while(|character| character.is_ascii_digit()).count();
    (length > 0).then_some(length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_that_differ_in_numbers_ids_and_names_have_one_pattern() {
        for (error, expected) in [
            ("", ""),
            ("Timeout after 30s", "timeout after #s"),
            ("timeout after 2500s", "timeout after #s"),
            ("no file '/tmp/a b'", "no file #"),
            ("can't open \"x\" or `y`", "can't open # or #"),
            ("an unclosed 'quote", "an unclosed 'quote"),
            ("task 0193a5c0-0000-8000-8000-0000deadbeef is gone", "task # is gone"),
            ("commit deadbeefcafe, facade", "commit #, facade"),
            ("<Card object at 0x7f3a9c0b1d50> is 0x1f", "<card object at #> is #x#f"),
            ("HTTP 503 from 10.0.0.17:8080", "http # from #.#.#.#:#"),
        ] {
            assert_eq!(pattern(error), expected);
        }
        let long = |end: &str| format!("{}{end}", "é ".repeat(100));
        assert_eq!(pattern(&long("one")), pattern(&long("another")));
        assert_eq!(fingerprint("a", "", "error 1"), fingerprint("a", "", "Error 22"));
        assert_ne!(fingerprint("a", "", "error 1"), fingerprint("b", "", "error 1"));
    }

    #[test]
    fn the_type_and_the_exception_of_a_trace_decide() {
        assert_eq!(fingerprint("a", "Timeout", "after 1 s"), fingerprint("a", "Timeout", "after 30 s"));
        assert_ne!(fingerprint("a", "Http404", "failed"), fingerprint("a", "Http503", "failed"));
        assert_ne!(fingerprint("a", "Timeout", "failed"), fingerprint("a", "", "failed"));
        let trace = |frames, last| {
            let frames = "  File \"/app/job.py\", line 7, in run\n    run()\n".repeat(frames);
            fingerprint("a", "", &format!("Traceback (most recent call last):\n{frames}{last}\n"))
        };
        assert_ne!(trace(9, "KeyError: 'last4'"), trace(9, "ZeroDivisionError: division by zero"));
        assert_eq!(trace(9, "KeyError: 'last4'"), trace(1, "KeyError: 'name'"));
    }
}
