//! The flags that name a file of records and say how to read it.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use encoding_rs::Encoding;

#[derive(Args, Default)]
#[group(id = "records", requires = "file", conflicts_with = "lines")]
pub(crate) struct RecordArgs {
    /// Read one task from each record of a file, or of standard input with `-`: JSON Lines, a JSON array, CSV or TSV.
    /// All records are checked before the first task is sent.
    #[arg(long, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// Check the file and print its first tasks, without contacting a server.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Column or member that has the ordering key of each task.
    #[arg(long, value_name = "NAME")]
    pub(crate) ordering_key_column: Option<String>,
    /// Column or member that has the fairness key of each task.
    #[arg(long, value_name = "NAME")]
    pub(crate) fairness_key_column: Option<String>,
    /// Column or member that has the time at which each task becomes ready (RFC 3339).
    #[arg(long, value_name = "NAME")]
    pub(crate) run_at_column: Option<String>,
    /// Format of the file. Default: detect it.
    #[arg(long, value_enum)]
    pub(super) format: Option<FileFormat>,
    /// Encoding of a file without a byte-order mark, for example windows-1251. Default: UTF-8, or else Windows-1252.
    #[arg(long, value_name = "NAME", value_parser = encoding)]
    pub(super) encoding: Option<&'static Encoding>,
    /// Character between the cells of a row, or `tab`. Default: detect it.
    #[arg(long, value_name = "CHARACTER", value_parser = delimiter)]
    pub(super) delimiter: Option<u8>,
    /// Line that has the names of the columns. Earlier lines are skipped. Default: detect it.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) header_line: Option<u64>,
    /// Names of the columns of a table without a header, separated by commas. With --header-line, they replace the
    /// header.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub(super) columns: Vec<String>,
    /// Largest payload that the check accepts, for a server with another limits.maxPayloadBytes. Default: the default
    /// of that setting.
    #[arg(long, value_name = "BYTES")]
    pub(super) max_payload_bytes: Option<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum FileFormat {
    /// One JSON array; each element is a record.
    Json,
    /// JSON values one after the other, also indented ones; each is a record.
    Jsonl,
    /// A table; each row is an object of texts.
    Csv,
    /// A table with tabs between its cells.
    Tsv,
}

impl RecordArgs {
    pub(super) fn describes_table(&self) -> bool {
        self.delimiter.is_some() || self.header_line.is_some() || !self.columns.is_empty()
    }
}

fn encoding(name: &str) -> Result<&'static Encoding, &'static str> {
    Encoding::for_label_no_replacement(name.as_bytes())
        .ok_or("expected a name such as utf-8, utf-16le, windows-1250, macintosh or shift_jis")
}

fn delimiter(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [byte] if !b"\"\r\n".contains(byte) => Ok(*byte),
        _ => Err("expected one ASCII character such as ';', or tab"),
    }
}
