//! The SQL for the terms of an index. SQLite uses an index only for a statement that repeats these expressions.

use base::rows::{Excerpt, Index, IndexTerm, Value};
use rusqlite::Statement;

/// The [run](super::runs) of a row.
pub(super) const RUN: &str = "checksum >> 32";

/// Returns the values of an entry, without the key. `of` is empty, or the name of a table with a dot.
pub(super) fn values(index: &Index, of: &str) -> Vec<String> {
    let run = index.is_random().then(|| format!("{of}{RUN}"));
    run.into_iter().chain(index.group.iter().copied().chain(index.order).map(|term| value(term, of))).collect()
}

/// Returns the value of an [`IndexTerm`].
fn value(term: &str, of: &str) -> String {
    if let (term, Some(default)) = IndexTerm::split_default(term) {
        return format!("ifnull({}, {default})", value(term, of));
    }
    if let (term, true) = IndexTerm::split_quote(term) {
        return format!(r#"substr({0}, 1, instr({0} || '"', '"') - 1)"#, value(term, of));
    }
    match IndexTerm::parse(term) {
        IndexTerm::Column(column) => format!("{of}{column}"),
        IndexTerm::Excerpt(excerpt) => text(excerpt, of),
        IndexTerm::Number(excerpt) => format!("CAST({} AS INTEGER)", text(excerpt, of)),
    }
}

/// Returns the value that orders the entries of a group.
pub(super) fn order(index: &Index) -> Option<String> {
    index.order.map(|term| value(term, ""))
}

/// Returns the condition for the rows of a partial index.
pub(super) fn presence(index: &Index, of: &str) -> Option<String> {
    let term = IndexTerm::parse(index.present?);
    // This comparison spares most rows the calls.
    let has_value = format!("{of}{} IS NOT NULL", term.column());
    Some(match term {
        IndexTerm::Column(_) => has_value,
        IndexTerm::Excerpt(excerpt) => format!("{has_value} AND {} > 0", position(excerpt, of)),
        IndexTerm::Number(excerpt) => {
            format!("{has_value} AND {} BETWEEN '0' AND '9'", text(Excerpt { length: 1, ..excerpt }, of))
        }
    })
}

/// Consecutive rows of which SQLite finds the first without reading others.
pub(super) struct Seek<'a> {
    /// The clauses that follow the name of the table.
    pub(super) clauses: String,
    pub(super) parameters: Vec<Value<'a>>,
}

/// Returns the seeks that yield, one after the other, the entries that begin with `group` and follow `after`. Without
/// an index, they yield rows by key.
///
/// With the single condition `(order, key) > (?, ?)`, SQLite would read all earlier entries of the same order.
pub(super) fn seeks<'a>(
    index: Option<&Index>,
    group: &[Value<'a>],
    after: Option<(i64, i64)>,
    descending: bool,
) -> Vec<Seek<'a>> {
    let (than, direction) = if descending { ("<", "DESC") } else { (">", "ASC") };
    let mut terms = index.map(|index| values(index, "")).unwrap_or_default();
    terms.push("key".into());
    let seek = |same: Option<i64>, beyond: Option<i64>| {
        let (fixed, free) = terms.split_at(group.len() + usize::from(same.is_some()));
        let mut conditions: Vec<String> = fixed.iter().map(|term| format!("{term} = ?")).collect();
        conditions.extend(beyond.map(|_| format!("{} {than} ?", free[0])));
        conditions.extend(index.and_then(|index| presence(index, "")));
        let conditions = if conditions.is_empty() { "1".into() } else { conditions.join(" AND ") };
        let sorted: Vec<String> = free.iter().map(|term| format!("{term} {direction}")).collect();
        Seek {
            clauses: format!("WHERE {conditions} ORDER BY {}", sorted.join(", ")),
            parameters: group.iter().copied().chain(same.into_iter().chain(beyond).map(Value::Int)).collect(),
        }
    };
    match after {
        Some((order, key)) if index.is_some_and(|index| index.order.is_some()) => {
            vec![seek(Some(order), Some(key)), seek(None, Some(order))]
        }
        _ => vec![seek(None, after.map(|(_, key)| key))],
    }
}

fn text(excerpt: Excerpt<'_>, of: &str) -> String {
    let Excerpt { column, marker, length } = excerpt;
    format!("substr({of}{column}, nullif({}, 0) + {}, {length})", position(excerpt, of), marker.chars().count())
}

fn position(excerpt: Excerpt<'_>, of: &str) -> String {
    format!("instr({of}{}, '{}')", excerpt.column, excerpt.marker.replace('\'', "''"))
}

/// Binds `values` to the parameters of a statement.
pub(super) fn bind(statement: &mut Statement<'_>, values: &[Value<'_>]) -> rusqlite::Result<()> {
    for (place, value) in (1_usize..).zip(values) {
        match *value {
            Value::Int(number) => statement.raw_bind_parameter(place, number)?,
            Value::Text(text) => statement.raw_bind_parameter(place, text)?,
            Value::Blob(blob) => statement.raw_bind_parameter(place, blob)?,
            Value::Null | Value::Stored(_) => panic!("groups contain no null or stored values"),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use rusqlite::{Connection, StatementStatus};

    use super::*;

    /// Goal: a seek neither sorts nor passes over entries, also if many have the same order. Method: count the steps of
    /// SQLite's virtual machine up to the first row.
    #[test]
    fn a_seek_reads_no_other_entries() {
        let fill = "CREATE TABLE t (key INTEGER PRIMARY KEY, owner TEXT, at INTEGER, options TEXT);
            WITH n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n LIMIT 1500)
            INSERT INTO t SELECT i, 'ann', i / 500, 'at=' || (i / 500) FROM n";
        let cases: [(&'static [&str], &str); 3] =
            [(&["owner"], "at"), (&["owner or -1"], "at"), (&[], "options: number after at=")];
        for (group, term) in cases {
            let index = Index { name: "i", group, order: Some(term), present: Some(term) };
            let (columns, only) = (values(&index, "").join(", "), presence(&index, "").unwrap());
            let connection = Connection::open_in_memory().unwrap();
            connection.execute_batch(&format!("{fill}; CREATE INDEX i ON t ({columns}) WHERE {only}")).unwrap();
            let group = vec![Value::Text("ann"); group.len()];
            for (descending, keys) in [(false, [751_i64, 1_000]), (true, [749, 499])] {
                for (seek, key) in seeks(Some(&index), &group, Some((1, 750)), descending).iter().zip(keys) {
                    let sql = format!("SELECT * FROM t INDEXED BY i {}", seek.clauses);
                    let mut statement = connection.prepare(&sql).unwrap();
                    bind(&mut statement, &seek.parameters).unwrap();
                    assert_eq!(statement.raw_query().next().unwrap().unwrap().get(0), Ok(key), "{sql}");
                    assert!(statement.get_status(StatementStatus::VmStep) < 200, "{sql}");
                }
            }
        }
    }
}
