//! The name and the definition of the table.

use std::fmt;
use std::str::FromStr;

/// PostgreSQL cuts names at 63 bytes, and those of the indexes have a suffix.
const NAME_BYTES_MAX: usize = 50;

/// The name of a table, with or without its schema. It is safe to use in a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table(String);

impl Table {
    /// Returns the statements that create the table and its indexes, unless they exist.
    pub fn schema(&self) -> String {
        let name = self.0.rsplit('.').next().unwrap_or_default();
        include_str!("schema.sql").trim_end().replace("{table}", &self.quoted()).replace("{name}", name)
    }

    /// Returns the name for a statement. It may be a keyword, such as `order`.
    pub(crate) fn quoted(&self) -> String {
        format!("\"{}\"", self.0.replace('.', "\".\""))
    }
}

impl FromStr for Table {
    type Err = String;

    fn from_str(text: &str) -> Result<Table, String> {
        let is_name = |name: &str| {
            name.len() <= NAME_BYTES_MAX
                && name.starts_with(|first: char| !first.is_ascii_digit())
                && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
        };
        let rule = || format!("use NAME or SCHEMA.NAME, each with up to {NAME_BYTES_MAX} of a-z, 0-9 and _");
        text.splitn(2, '.').all(is_name).then(|| Table(text.into())).ok_or_else(rule)
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_names_reach_a_statement() {
        let schema = "shop.order".parse::<Table>().unwrap().schema();
        assert!(schema.contains(r#"order_waiting ON "shop"."order" "#), "{schema}");
        for name in ["", "a.", ".a", "a.b.c", "1a", "Outbox", "a\"b", "a'b", "a b", &"a".repeat(51)] {
            assert!(name.parse::<Table>().is_err(), "{name}");
        }
    }
}
