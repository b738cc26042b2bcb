//! Decodes a stream to UTF-8 with LF as line endings.
//!
//! A byte-order mark decides the encoding. Without one, the first character outside ASCII does. A final Ctrl-Z is no
//! part of the text.

use std::io::{self, BufRead, Read};

use anyhow::{Context, bail};
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};

use crate::pipes::refuse_wrapped;

const CHUNK_BYTES: usize = 32 << 10;

/// Ctrl-Z, with which `copy` of Windows and older programs end a file.
const END_MARK: u8 = 0x1a;

/// Maximum length of the end marks and line endings that are dropped at the end. Some programs fill a block with them.
const END_BYTES_MAX: usize = 128;

/// Western words have fewer letters outside ASCII in a row. Cyrillic, Greek and Asian words have more.
const FOREIGN_RUN_BYTES: usize = 4;

/// The first bytes of files that are not text, and what they are.
const NOT_TEXT: [(&[u8], &str); 9] = [
    (b"PK\x03\x04", "a workbook (.xlsx, .ods) or a ZIP archive; save the sheet as CSV, or unpack the archive"),
    (b"\xd0\xcf\x11\xe0", "a workbook (.xls); save the sheet as CSV"),
    (b"BZh91AY", "compressed; pass it through bzip2 -d first"),
    (b"\xfd7zXZ", "compressed; pass it through xz -d first"),
    (b"PAR1\x15", "a Parquet file; export it as CSV or JSON Lines"),
    (b"%PDF-", "a PDF document; export the data as CSV"),
    (b"{\\rtf", "rich text; save it as plain text"),
    (b"\xff\xfe\0\0", "UTF-32; save it as UTF-8"),
    (b"\0\0\xfe\xff", "UTF-32; save it as UTF-8"),
];

/// The encoding of a text without a byte-order mark.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unmarked {
    /// UTF-8. The command has no `--encoding`.
    Utf8,
    /// The value of `--encoding`.
    Given(&'static Encoding),
    /// UTF-8, or else Windows-1252.
    Detect,
}

/// The text of a stream. A read fails with the line and the cause if the bytes are not text.
pub(crate) struct Text<R> {
    source: R,
    unmarked: Unmarked,
    warn: fn(&str),
    /// `None` while all bytes were ASCII.
    decoder: Option<Decoder>,
    /// Bytes that are read but not decoded.
    bytes: Vec<u8>,
    text: Vec<u8>,
    consumed: usize,
    /// An end mark after `text`, with its line endings. It is text if other text follows.
    possible_end: Vec<u8>,
    /// The line at the end of `text`.
    line: u64,
    after_return: bool,
    has_ended: bool,
}

impl<R: Read> Text<R> {
    /// `warn` receives the warning that the encoding is a guess.
    pub(crate) fn new(mut source: R, unmarked: Unmarked, warn: fn(&str)) -> anyhow::Result<Text<R>> {
        let mut bytes = Vec::new();
        source.by_ref().take(32).read_to_end(&mut bytes).context("cannot read the input")?;
        refuse_wrapped(&bytes)?;
        if let Some((_, what)) = NOT_TEXT.iter().find(|(magic, _)| bytes.starts_with(magic)) {
            bail!("the input is {what}");
        }
        let encoding = match (Encoding::for_bom(&bytes), unmarked, &bytes[..]) {
            (Some((marked, _)), ..) => Some(marked),
            (None, Unmarked::Given(given), _) => Some(given),
            (None, _, [1..128, 0, 1..128, 0, ..]) => Some(UTF_16LE),
            (None, _, [0, 1..128, 0, 1..128, ..]) => Some(UTF_16BE),
            (None, Unmarked::Utf8, _) => Some(UTF_8),
            (None, Unmarked::Detect, _) => None,
        };
        let (decoder, text) = (encoding.map(Encoding::new_decoder_with_bom_removal), Vec::new());
        Ok(Text {
            source,
            unmarked,
            warn,
            decoder,
            bytes,
            text,
            consumed: 0,
            possible_end: Vec::new(),
            line: 1,
            after_return: false,
            has_ended: false,
        })
    }

    /// Replaces `text` with the next part.
    fn refill(&mut self) -> io::Result<()> {
        self.text.clear();
        self.consumed = 0;
        self.text.append(&mut self.possible_end);
        self.decode()?;
        let tail = self.text.iter().rev().take(END_BYTES_MAX).take_while(|byte| matches!(**byte, END_MARK | b'\n'));
        if let Some(start) = (self.text.len() - tail.count()..self.text.len()).find(|at| self.text[*at] == END_MARK) {
            self.possible_end = self.text.split_off(start);
        }
        Ok(())
    }

    /// Appends the next part to `text`.
    fn decode(&mut self) -> io::Result<()> {
        let is_last = self.source.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut self.bytes)? < CHUNK_BYTES;
        let mut bytes = std::mem::take(&mut self.bytes);
        if self.decoder.is_none() {
            let ascii = Encoding::ascii_valid_up_to(&bytes);
            if ascii > 0 {
                // The next part begins with the first other character, and thus has all its bytes.
                self.bytes = bytes.split_off(ascii);
                return self.push(&bytes);
            }
            let is_utf8 = bytes.utf8_chunks().next().is_none_or(|chunk| !chunk.valid().is_empty());
            self.decoder = Some(if is_utf8 { UTF_8 } else { WINDOWS_1252 }.new_decoder_without_bom_handling());
            if !is_utf8 && doubt_of_windows_1252(&bytes).is_none() {
                let sample = WINDOWS_1252.decode_without_bom_handling(&bytes[..1]).0;
                (self.warn)(&format!(
                    "warning: the input is not UTF-8; read as Windows-1252, line {} has the character {sample}. If \
                     that is wrong, name the encoding with --encoding",
                    self.line
                ));
            }
        }
        let decoder = self.decoder.as_mut().expect("the encoding is chosen");
        let encoding = decoder.encoding();
        let is_guessed = encoding == WINDOWS_1252 && self.unmarked == Unmarked::Detect;
        let doubt = is_guessed.then(|| doubt_of_windows_1252(&bytes)).flatten();
        let capacity = decoder.max_utf8_buffer_length_without_replacement(bytes.len()).expect("a part is small");
        let mut text = String::with_capacity(capacity);
        let good = &bytes[..doubt.unwrap_or(bytes.len())];
        let (result, _) = decoder.decode_to_string_without_replacement(good, &mut text, is_last);
        self.push(text.as_bytes())?;
        if doubt.is_some() {
            return Err(self.error("the text is neither UTF-8 nor Windows-1252, or mixes them"));
        }
        if result != DecoderResult::InputEmpty {
            return Err(self.error(&format!("the text is not valid {}", encoding.name())));
        }
        self.has_ended = is_last;
        Ok(())
    }

    fn push(&mut self, text: &[u8]) -> io::Result<()> {
        for &byte in text {
            match byte {
                0 => return Err(self.error("the input has a zero byte, so it is UTF-16 or not text")),
                b'\n' if self.after_return => {}
                b'\n' | b'\r' => {
                    self.text.push(b'\n');
                    self.line += 1;
                }
                _ => self.text.push(byte),
            }
            self.after_return = byte == b'\r';
        }
        Ok(())
    }

    fn error(&self, cause: &str) -> io::Error {
        let flag = if self.unmarked == Unmarked::Utf8 { "" } else { ", or name its encoding with --encoding" };
        io::Error::other(format!("line {}: {cause}; save the file as UTF-8{flag}", self.line))
    }
}

/// Returns the position of bytes that are unlikely in Windows-1252: a word of another script, an unassigned byte, or a
/// Latin letter or a punctuation mark in UTF-8.
fn doubt_of_windows_1252(bytes: &[u8]) -> Option<usize> {
    (0..bytes.len()).find(|&start| match bytes[start..] {
        [byte, ..] if byte.is_ascii() => false,
        [0x81 | 0x8d | 0x8f | 0x90 | 0x9d, ..]
        | [0xc2..=0xc3, 0x80..0xc0, ..]
        | [0xe2, 0x80..=0x82, 0x80..0xc0, ..] => true,
        [0x82..=0x9f, 0x40..=0xfc, lead, trail, ..] if is_second_of_shift_jis(lead, trail) => true,
        ref rest => rest.get(..FOREIGN_RUN_BYTES).is_some_and(|run| run.iter().all(|byte| *byte >= 0xc0)),
    })
}

/// Whether two bytes after a possible character of Shift JIS are another one. Most of its first bytes are punctuation
/// in Windows-1252, so `Žižek` and `“I’m` have the same form.
fn is_second_of_shift_jis(lead: u8, trail: u8) -> bool {
    match lead {
        // These are …ŠŽ’”–—šœž, which occur within Western text. ‚ƒ†‡ˆ‰‹˜› do not follow them there.
        0x85 | 0x8a | 0x8e | 0x92 | 0x94 | 0x96 | 0x97 | 0x9a | 0x9c | 0x9e => {
            matches!(trail, 0x82 | 0x83 | 0x86..=0x89 | 0x8b | 0x98 | 0x9b)
        }
        0x82..=0x9f => (0x40..=0xfc).contains(&trail) && trail != b'|',
        _ => false,
    }
}

impl<R: Read> BufRead for Text<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.consumed == self.text.len() && !self.has_ended {
            self.refill()?;
        }
        Ok(&self.text[self.consumed..])
    }

    fn consume(&mut self, count: usize) {
        self.consumed += count;
    }
}

impl<R: Read> Read for Text<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(buf)?;
        self.consume(count);
        Ok(count)
    }
}
