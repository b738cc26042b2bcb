//! Checks the quotes and the size of rows on their way to the CSV parser. The parser accepts any text: after an
//! unclosed quote, it would read the rest of the file into one cell.

use std::io::{self, Read};

use crate::tasks::records::{RECORD_BYTES_MAX, too_large};

/// Maximum number of cells in a row, as in spreadsheets.
const COLUMNS_MAX: usize = 16_384;

pub(super) const QUOTE_RULE: &str = "put a cell with quotes in quotes, and double those inside it";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    CellStart,
    /// The cell has only spaces so far.
    Indent,
    Plain,
    Quoted,
    /// After a quote that ends the cell, unless another quote follows.
    AfterQuote,
}

pub(super) struct CheckedRows<R> {
    text: R,
    delimiter: u8,
    place: Place,
    line: u64,
    row_line: u64,
    quote_line: u64,
    row_bytes: usize,
    row_cells: usize,
    /// An error that follows the bytes of the last read, so that the rows before it are still checked.
    error: Option<String>,
}

impl<R> CheckedRows<R> {
    /// `text` begins with the line `line`.
    pub(super) fn new(text: R, delimiter: u8, line: u64) -> CheckedRows<R> {
        let (place, row_line, quote_line) = (Place::CellStart, line, line);
        CheckedRows { text, delimiter, place, line, row_line, quote_line, row_bytes: 0, row_cells: 1, error: None }
    }

    fn step(&mut self, byte: u8) -> Result<(), String> {
        let line = self.line;
        self.row_bytes += 1;
        self.place = match (self.place, byte) {
            (Place::Quoted, b'"') => Place::AfterQuote,
            (Place::Quoted, _) | (Place::AfterQuote, b'"') => Place::Quoted,
            (_, b'\n') => {
                (self.row_line, self.row_bytes, self.row_cells) = (line + 1, 0, 1);
                Place::CellStart
            }
            _ if byte == self.delimiter => {
                self.row_cells += 1;
                Place::CellStart
            }
            (Place::CellStart, b'"') => {
                self.quote_line = line;
                Place::Quoted
            }
            (Place::CellStart | Place::Indent, b' ') => Place::Indent,
            (Place::Indent, b'"') => return Err(format!("line {line}: a space precedes an opening quote; remove it")),
            (Place::AfterQuote, _) if self.quote_line < line => return Err(self.unclosed()),
            (Place::AfterQuote, _) => return Err(format!("line {line}: text follows a closing quote; {QUOTE_RULE}")),
            _ => Place::Plain,
        };
        self.line += u64::from(byte == b'\n');
        if self.row_bytes > RECORD_BYTES_MAX {
            let advice =
                if self.place == Place::Quoted { "a quote may be unclosed" } else { "store large data elsewhere" };
            return Err(too_large(self.row_line, advice));
        }
        if self.row_cells > COLUMNS_MAX {
            return Err(format!("line {}: the row exceeds the limit of {COLUMNS_MAX} cells", self.row_line));
        }
        Ok(())
    }

    fn unclosed(&self) -> String {
        format!("line {}: a quote is not closed; {QUOTE_RULE}", self.quote_line)
    }
}

impl<R: Read> Read for CheckedRows<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let mut count = 0;
        if self.error.is_none() {
            let read = self.text.read(buf)?;
            if read == 0 && self.place == Place::Quoted {
                self.error = Some(self.unclosed());
            }
            while count < read {
                if let Err(error) = self.step(buf[count]) {
                    self.error = Some(error);
                    break;
                }
                count += 1;
            }
        }
        match &self.error {
            Some(error) if count == 0 => Err(io::Error::other(error.clone())),
            _ => Ok(count),
        }
    }
}
