//! Reads a file of records for `task create --file` and `batch add --file`: JSON Lines, a JSON array, CSV or TSV.
//!
//! The input is read once, so a pipe works like a file, and the memory does not depend on the number of records. Input
//! that has two plausible meanings is refused, with the flag that decides.
//!
//! | module | purpose |
//! |---|---|
//! | `args` | the flags |
//! | `decode` | turns bytes into text |
//! | `reader` | chooses the format |
//! | `json` | splits JSON into records |
//! | `layout`, `header` | find the delimiter and the header of a table |
//! | `quotes`, `table` | check the quotes of a table, and read its rows |
//! | `outliers` | notices rows that are probably no records |
//! | `fields` | takes the keys and the time of a task from its record |
//! | `limits` | has the limits of the server and of the queue that apply to records |
//! | `check` | checks all records, and keeps them in a `spool` until they are sent |

pub(super) mod args;
pub(super) mod check;
pub(super) mod decode;
pub(super) mod fields;
mod header;
pub(super) mod json;
mod layout;
pub(super) mod limits;
mod outliers;
mod quotes;
mod reader;
pub(super) mod spool;
mod table;
#[cfg(test)]
mod tests;

use serde_json::value::RawValue;

/// Maximum size of a record in the input. It bounds the memory if a quote or a bracket is not closed.
const RECORD_BYTES_MAX: usize = 8 << 20;

/// A record of the input.
struct Record {
    /// The line in which it begins, from 1.
    line: u64,
    /// Its JSON, or the reason why it is invalid. The following records can still be read.
    json: Result<Box<RawValue>, String>,
}

fn too_large(line: u64, advice: &str) -> String {
    format!("line {line}: the record exceeds the limit of {} MiB; {advice}", RECORD_BYTES_MAX >> 20)
}
