//! Reading and writing of JSON bodies.
//!
//! Reading takes one pass. [`names`](crate::names) matches the field names. If a field is repeated, the last value
//! applies. `null` is the same as an absent field, except for [`Any`]. Nesting is limited to [`DEPTH_MAX`] levels.
//!
//! Writing produces compact JSON. Payloads keep their original bytes in both directions.

mod choice;
mod depth;
mod list;
mod object;
mod scalars;
mod write;
mod wrong_type;

pub use depth::{DEPTH_MAX, is_too_deep, is_too_wide};
pub use list::{ITEMS_MAX, Item, is_too_long};
pub use object::{Member, Object, count_member};
pub use scalars::{Any, Int, Key, RawJson, Seconds, Text};
pub use write::{Writer, append, to_vec, write_number, write_text};
pub use wrong_type::unexpected_string;
