//! The statements on the table.
//!
//! The table is often empty and suddenly large, so its statistics mislead the planner. A round therefore allows only
//! index scans, and each statement asks for an order that just one index has.

use std::collections::HashMap;

use serde::Serialize;
use tokio_postgres::types::{FromSql, Type};

use crate::connection::{Connection, SERVER_TIMEOUT};
use crate::error::Error;
use crate::plan::Verdict;
use crate::row::{Content, KEY_FIELDS, Lane, Row, TASK_BYTES_MAX};
use crate::table::Table;
use crate::turn::Turn;
use crate::url::DatabaseUrl;

/// Maximum number of rows in a page.
const PAGE_ROWS_MAX: usize = 500;

/// Size at which a page takes no additional row, in bytes.
const PAGE_BYTES_MAX: usize = 4 << 20;

/// Maximum number of characters that the relay reads of a key field of a row that is too large. Valid keys are shorter.
const KEY_CHARACTERS_MAX: usize = 1_000;

/// The first half of the advisory lock: "codq" in ASCII. The second half is the table's OID.
const LOCK_CLASS: i32 = 0x636f_6471;

/// The rows that have not become tasks yet.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Lag {
    /// The number of rows without an error.
    pub waiting: i64,
    /// How many of them wait for capacity, or for an earlier row of their key.
    pub held: i64,
    /// The number of rows with an error.
    pub refused: i64,
    /// The age of the oldest waiting row, or 0.
    pub lag_seconds: f64,
}

/// Consecutive rows that are all new or all held.
#[derive(Default)]
pub(crate) struct Page {
    pub(crate) rows: Vec<Row>,
    /// Whether a limit has ended the page.
    pub(crate) has_more: bool,
}

/// A connection to the table. After an error, it must be dropped.
pub(crate) struct Outbox {
    connection: Connection,
    /// The quoted name.
    table: String,
}

impl Outbox {
    pub(crate) async fn open(url: &DatabaseUrl, table: &Table) -> Result<Outbox, Error> {
        Ok(Outbox { connection: Connection::open(url).await?, table: table.quoted() })
    }

    /// Checks the columns and the permissions. A relay that cannot delete a row would send it again and again.
    pub(crate) async fn check(&self) -> Result<(), Error> {
        self.take_turn(&[]).await?;
        self.delete(&[]).await?;
        self.set_aside(&[]).await
    }

    /// Begins a transaction, and returns whether it has the table's lock.
    pub(crate) async fn begin(&self) -> Result<bool, Error> {
        let timeout = SERVER_TIMEOUT.as_millis();
        // With a stricter isolation, the snapshot would precede the lock. A standby refuses READ WRITE.
        let begin = format!(
            "BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE;
             SET LOCAL statement_timeout = {timeout}; SET LOCAL idle_in_transaction_session_timeout = {timeout};
             SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off; SET LOCAL enable_sort = off;
             SET LOCAL jit = off"
        );
        self.connection.run(&begin).await?;
        let lock = format!("SELECT pg_try_advisory_xact_lock({LOCK_CLASS}, '{}'::regclass::oid::int)", self.table);
        column(&self.one(&lock).await?, 0)
    }

    /// Prepares the request of `rows`: locks the held ones, and returns those that no other transaction is changing. It
    /// also confirms that the transaction, and thus the table's lock, still exists, and restarts its idle timeout.
    pub(crate) async fn take_turn(&self, rows: &[Row]) -> Result<(Turn, Vec<i64>), Error> {
        let ids: Vec<i64> = rows.iter().filter(|row| row.is_held).map(|row| row.id).collect();
        let sql = format!(
            "SELECT concat_ws(' ', system_identifier, current_database(), '{0}'::regclass::oid),
                 (extract(epoch FROM clock_timestamp()) * 1000000)::int8,
                 ARRAY(SELECT id FROM {0} WHERE id = ANY ($1) FOR UPDATE SKIP LOCKED)
             FROM pg_control_system()",
            self.table
        );
        let found = only(self.connection.query(&sql, &[(&ids, Type::INT8_ARRAY)]).await?)?;
        Ok((Turn::new(column(&found, 0)?, column(&found, 1)?), column(&found, 2)?))
    }

    pub(crate) async fn commit(&self) -> Result<(), Error> {
        self.connection.run("COMMIT").await
    }

    pub(crate) async fn new_rows(&self) -> Result<Page, Error> {
        self.page(false, i64::MIN).await
    }

    pub(crate) async fn held_rows(&self, after: i64) -> Result<Page, Error> {
        self.page(true, after).await
    }

    async fn page(&self, is_held: bool, after: i64) -> Result<Page, Error> {
        // The recursion stops at the limit of bytes, and reads no task behind it. A database with the encoding
        // SQL_ASCII can contain any bytes, and a conversion of those would fail the whole statement.
        let sql = format!(
            "WITH RECURSIVE page (id, key, task, count, bytes) AS (
                 SELECT $2, '', NULL::bytea, 0, 0
                 UNION ALL
                 SELECT next.*, count + 1, bytes + coalesce(length(next.task), 0) FROM page, LATERAL (
                     SELECT id, key::text, CASE
                         WHEN pg_column_size(task) > {TASK_BYTES_MAX} THEN NULL
                         WHEN octet_length(task::text) > {TASK_BYTES_MAX} THEN NULL
                         WHEN getdatabaseencoding() = 'SQL_ASCII' THEN convert_to(task::text, 'SQL_ASCII')
                         ELSE convert_to(task::text, 'UTF8')
                     END AS task
                     FROM {} WHERE error IS NULL AND (held, id) > ($1, page.id) AND held <= $1
                     ORDER BY held, id LIMIT 1
                 ) next WHERE count < {PAGE_ROWS_MAX} AND bytes < {PAGE_BYTES_MAX}
             )
             SELECT id, key, task, count = {PAGE_ROWS_MAX} OR bytes >= {PAGE_BYTES_MAX} FROM page WHERE count > 0",
            self.table
        );
        let mut page = Page::default();
        for found in self.connection.query(&sql, &[(&is_held, Type::BOOL), (&after, Type::INT8)]).await? {
            let (id, key) = (column(&found, 0)?, column(&found, 1)?);
            let row = match column(&found, 2)? {
                Some(task) => Row::new(id, key, &Content::Whole(task)),
                None => Row::new(id, key, &Content::TooLarge(self.key_fields(id).await?.as_deref().map(str::as_bytes))),
            };
            page.rows.push(Row { is_held, ..row });
            page.has_more |= column::<bool>(&found, 3)?;
        }
        Ok(page)
    }

    /// Returns the key fields of a task that is too large to read, or `None` if PostgreSQL cannot parse it.
    async fn key_fields(&self, id: i64) -> Result<Option<String>, Error> {
        let sql = format!(
            "SELECT json_object_agg(field.key, left(field.value, {KEY_CHARACTERS_MAX}))::text
             FROM {}, json_each_text(task) field
             WHERE id = {id} AND lower(replace(field.key, '_', '')) = ANY ('{{{}}}')",
            self.table,
            KEY_FIELDS.join(",").to_lowercase(),
        );
        self.connection.run("SAVEPOINT fields").await?;
        let fields = self.one(&sql).await;
        self.connection.run("ROLLBACK TO fields; RELEASE fields").await?;
        fields.map_or(Ok(None), |fields| column(&fields, 0))
    }

    /// Returns the first held or refused row in each lane of `rows`, apart from `rows` themselves.
    pub(crate) async fn blockers(&self, rows: &[Row]) -> Result<HashMap<Lane, i64>, Error> {
        let lanes = |lane: fn(&Row) -> Option<Lane>| rows.iter().filter_map(lane).collect::<Vec<_>>();
        let (ordering, unique) = (lanes(|row| row.ordering_lane), lanes(|row| row.unique_lane));
        if ordering.is_empty() && unique.is_empty() {
            return Ok(HashMap::new());
        }
        // With `=`, the planner would also find the order in the primary key.
        let first = |name: &str, lanes: &str| {
            format!(
                "SELECT lane, id FROM (SELECT DISTINCT unnest({lanes}) AS lane) lanes, LATERAL (
                     SELECT id FROM {} WHERE {name} BETWEEN lane AND lane AND id <> ALL ($3)
                     ORDER BY {name}, id LIMIT 1
                 ) blocker",
                self.table
            )
        };
        let sql = format!("{} UNION ALL {}", first("ordering_lane", "$1"), first("unique_lane", "$2"));
        let ids: Vec<i64> = rows.iter().map(|row| row.id).collect();
        let values =
            [(&ordering as _, Type::INT8_ARRAY), (&unique as _, Type::INT8_ARRAY), (&ids as _, Type::INT8_ARRAY)];
        let found = self.connection.query(&sql, &values).await?;
        found.iter().map(|found| Ok((column(found, 0)?, column(found, 1)?))).collect()
    }

    /// Writes the verdicts, and returns the number of rows that they change.
    pub(crate) async fn settle(&self, decided: &[(Row, Verdict)]) -> Result<usize, Error> {
        let (mut deleted, mut aside) = (Vec::new(), Vec::new());
        for (row, verdict) in decided {
            match verdict {
                Verdict::Delete => deleted.push(row.id),
                Verdict::Hold if row.is_held => {}
                Verdict::Hold => aside.push((row, None)),
                Verdict::Refuse(reason) => aside.push((row, Some(storable(reason)))),
            }
        }
        if !deleted.is_empty() {
            self.delete(&deleted).await?;
        }
        if !aside.is_empty() {
            self.set_aside(&aside).await?;
        }
        Ok(deleted.len() + aside.len())
    }

    async fn delete(&self, ids: &[i64]) -> Result<(), Error> {
        let sql = format!("DELETE FROM {} WHERE id = ANY ($1)", self.table);
        self.connection.query(&sql, &[(&ids, Type::INT8_ARRAY)]).await.map(drop)
    }

    /// Marks the rows with an error as refused, and the others as held.
    async fn set_aside(&self, rows: &[(&Row, Option<String>)]) -> Result<(), Error> {
        let sql = format!(
            "UPDATE {} outbox
             SET error = given.error, held = given.error IS NULL, ordering_lane = ordering, unique_lane = uniqueness
             FROM unnest($1, $2, $3, $4) given (id, error, ordering, uniqueness)
             WHERE outbox.id = given.id AND outbox.id = ANY ($1)",
            self.table
        );
        let numbers = |of: fn(&Row) -> Option<i64>| rows.iter().map(|(row, _)| of(row)).collect::<Vec<_>>();
        let errors: Vec<Option<&str>> = rows.iter().map(|(_, error)| error.as_deref()).collect();
        let values = [
            (&numbers(|row| Some(row.id)) as _, Type::INT8_ARRAY),
            (&errors as _, Type::TEXT_ARRAY),
            (&numbers(|row| row.ordering_lane) as _, Type::INT8_ARRAY),
            (&numbers(|row| row.unique_lane) as _, Type::INT8_ARRAY),
        ];
        self.connection.query(&sql, &values).await.map(drop)
    }

    /// Counts the rows, outside a round.
    pub(crate) async fn lag(&self) -> Result<Lag, Error> {
        let sql = format!(
            "SELECT count(*) FILTER (WHERE error IS NULL), count(*) FILTER (WHERE error IS NULL AND held), count(error),
                 greatest(extract(epoch FROM now() - min(created_at) FILTER (WHERE error IS NULL)), 0)::float8
             FROM {}",
            self.table
        );
        let found = self.one(&sql).await?;
        let (waiting, held, refused) = (column(&found, 0)?, column(&found, 1)?, column(&found, 2)?);
        Ok(Lag { waiting, held, refused, lag_seconds: column(&found, 3)? })
    }

    async fn one(&self, sql: &str) -> Result<tokio_postgres::Row, Error> {
        only(self.connection.query(sql, &[]).await?)
    }
}

fn only(mut rows: Vec<tokio_postgres::Row>) -> Result<tokio_postgres::Row, Error> {
    rows.pop().ok_or_else(|| Error::Outage("PostgreSQL: a statement has returned no row".into()))
}

fn column<'a, T: FromSql<'a>>(row: &'a tokio_postgres::Row, index: usize) -> Result<T, Error> {
    row.try_get(index).map_err(|error| Error::of_postgres(&error))
}

/// Escapes all but printable ASCII. An error can quote its row, and a database stores neither NUL nor the characters
/// that its encoding lacks.
fn storable(reason: &str) -> String {
    let escape = |one: char| if matches!(one, ' '..='~') { one.to_string() } else { one.escape_unicode().to_string() };
    reason.chars().map(escape).collect()
}
