//! Encodes sorted rows as the pages of a SQLite file, from the first page to the last.
//!
//! SQLite writes only to files in which it can seek. This module writes to a stream: each page follows its children, so
//! no page changes once it is written. Page 1 is the exception; [`first_page`] computes it afterwards. The file has no
//! free pages, and all unused bytes are zero.
//!
//! Source: <https://www.sqlite.org/fileformat2.html>, sections 1.3, 1.4, 1.6, 1.7 and 2.1.

use rusqlite::types::ValueRef;

use crate::StorageError;

/// Size of a page in bytes.
pub(super) const PAGE: usize = 4_096;

/// The page at 1 GiB. SQLite locks its bytes and stores nothing in it.
const LOCK_PAGE: u32 = (1 << 30) / PAGE as u32 + 1;

/// Size of the file's header, at the start of page 1.
const FILE_HEADER: usize = 100;

/// Size of the header of a leaf page. An interior page has the number of its last child in addition.
const LEAF_HEADER: usize = 8;

/// Size of a page number.
const POINTER: usize = 4;

/// Receives each page in turn.
pub(super) type Sink<'a> = dyn FnMut(&[u8]) -> Result<(), StorageError> + 'a;

/// Numbers the pages of a file, from page 2 on.
pub(super) struct Pages<'a> {
    sink: &'a mut Sink<'a>,
    /// The number of the last page.
    last: u32,
}

impl<'a> Pages<'a> {
    pub(super) fn new(sink: &'a mut Sink<'a>) -> Pages<'a> {
        Pages { sink, last: 1 }
    }

    /// Returns the number of pages, including page 1.
    pub(super) fn count(&self) -> u32 {
        self.last
    }

    /// Writes a page and returns its number.
    fn append(&mut self, page: &[u8; PAGE]) -> Result<u32, StorageError> {
        if self.last + 1 == LOCK_PAGE {
            (self.sink)(&[0; PAGE])?;
        }
        (self.sink)(page)?;
        self.last = page_after(self.last);
        Ok(self.last)
    }

    /// Writes the part of a record that does not fit into its cell. Returns the number of the first page.
    fn append_overflow(&mut self, bytes: &[u8]) -> Result<u32, StorageError> {
        let first = page_after(self.last);
        let mut parts = bytes.chunks(PAGE - POINTER).peekable();
        while let Some(part) = parts.next() {
            let next = if parts.peek().is_some() { page_after(page_after(self.last)) } else { 0 };
            let mut page = [0; PAGE];
            page[..POINTER].copy_from_slice(&next.to_be_bytes());
            page[POINTER..][..part.len()].copy_from_slice(part);
            self.append(&page)?;
        }
        Ok(first)
    }
}

fn page_after(number: u32) -> u32 {
    if number + 1 == LOCK_PAGE { number + 2 } else { number + 1 }
}

/// Returns page 1 of a file of `count` pages whose catalog is the tree with the root `catalog`.
pub(super) fn first_page(count: u32, catalog: u32) -> Vec<u8> {
    let mut page = vec![0; PAGE];
    page[..16].copy_from_slice(b"SQLite format 3\0");
    page[16..18].copy_from_slice(&(PAGE as u16).to_be_bytes());
    // No write-ahead mode, no reserved bytes, and three constants.
    page[18..24].copy_from_slice(&[1, 1, 0, 64, 32, 32]);
    let change_counter = [(24, 1), (92, 1)];
    let schema_version_and_format = [(40, 1), (44, 4)];
    let size_encoding_and_writer = [(28, count), (56, 1), (96, rusqlite::version_number().unsigned_abs())];
    for (offset, value) in [&change_counter[..], &schema_version_and_format, &size_encoding_and_writer].concat() {
        page[offset..][..4].copy_from_slice(&value.to_be_bytes());
    }
    // Page 1 is the only interior page that may have a single child.
    Node::default().encode(Kind::Table, Some(catalog), &mut page, FILE_HEADER);
    page
}

/// What a tree holds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Records in the leaves, ordered by their keys.
    Table,
    /// Records in all pages, ordered by their values.
    Index,
}

impl Kind {
    /// Returns how many bytes of a record its cell holds.
    fn bytes_in_cell(self, length: usize) -> usize {
        let min = (PAGE - 12) * 32 / 255 - 23;
        let max = match self {
            Kind::Table => PAGE - 35,
            Kind::Index => (PAGE - 12) * 64 / 255 - 23,
        };
        if length <= max {
            return length;
        }
        let filling_last_page = min + (length - min) % (PAGE - POINTER);
        if filling_last_page <= max { filling_last_page } else { min }
    }
}

/// A B-tree that is being written.
pub(super) struct Tree {
    kind: Kind,
    /// The unwritten page of each level, the leaf first. Each has a cell, unless the tree is empty.
    levels: Vec<Node>,
    last_key: i64,
    cell: Vec<u8>,
}

impl Tree {
    pub(super) fn new(kind: Kind) -> Tree {
        Tree { kind, levels: vec![Node::default()], last_key: 0, cell: Vec::new() }
    }

    /// Adds the next record in the tree's order. An index ignores `key`.
    pub(super) fn push(&mut self, key: i64, record: &Record, pages: &mut Pages<'_>) -> Result<(), StorageError> {
        let mut cell = std::mem::take(&mut self.cell);
        cell.clear();
        put_varint(record.bytes.len() as u64, &mut cell);
        if self.kind == Kind::Table {
            put_varint(key as u64, &mut cell);
        }
        let (inside, overflow) = record.bytes.split_at(self.kind.bytes_in_cell(record.bytes.len()));
        cell.extend_from_slice(inside);
        if !overflow.is_empty() {
            cell.extend_from_slice(&pages.append_overflow(overflow)?.to_be_bytes());
        }
        self.push_cell(0, &cell, pages)?;
        self.last_key = key;
        self.cell = cell;
        Ok(())
    }

    fn push_cell(&mut self, level: usize, cell: &[u8], pages: &mut Pages<'_>) -> Result<(), StorageError> {
        if level == self.levels.len() {
            self.levels.push(Node::default());
        }
        let header = if level == 0 { LEAF_HEADER } else { LEAF_HEADER + POINTER };
        if header + self.levels[level].size_with(cell) > PAGE {
            self.write_full_page(level, pages)?;
        }
        self.levels[level].push(cell);
        Ok(())
    }

    /// Writes the page of a level, and adds a cell to its parent that separates it from the next page.
    fn write_full_page(&mut self, level: usize, pages: &mut Pages<'_>) -> Result<(), StorageError> {
        let node = &mut self.levels[level];
        let mut separator = Vec::new();
        let mut last_child = None;
        if level > 0 {
            let cell = node.pop();
            let (child, rest) = cell.split_first_chunk().expect("an interior cell begins with its child");
            last_child = Some(u32::from_be_bytes(*child));
            separator.extend_from_slice(rest);
        } else if self.kind == Kind::Index {
            separator = node.pop();
        } else {
            put_varint(self.last_key as u64, &mut separator);
        }
        let number = node.write(self.kind, last_child, pages)?;
        self.push_cell(level + 1, &[&number.to_be_bytes()[..], &separator].concat(), pages)
    }

    /// Writes the remaining pages. Returns the number of the root.
    pub(super) fn finish(mut self, pages: &mut Pages<'_>) -> Result<u32, StorageError> {
        let mut child = None;
        for node in &mut self.levels {
            child = Some(node.write(self.kind, child, pages)?);
        }
        Ok(child.expect("a tree has a leaf"))
    }
}

/// The cells of a page.
#[derive(Default)]
struct Node {
    cells: Vec<u8>,
    /// The offset of each cell in `cells`.
    starts: Vec<usize>,
}

impl Node {
    /// Returns the size of all cells and of their offsets, with one more cell.
    fn size_with(&self, cell: &[u8]) -> usize {
        self.cells.len() + cell.len() + 2 * (self.starts.len() + 1)
    }

    fn push(&mut self, cell: &[u8]) {
        assert!(cell.len() >= 4, "SQLite takes every cell for at least four bytes long");
        self.starts.push(self.cells.len());
        self.cells.extend_from_slice(cell);
    }

    fn pop(&mut self) -> Vec<u8> {
        self.cells.split_off(self.starts.pop().expect("a full page has cells"))
    }

    /// Writes the page and removes its cells. A leaf has no `last_child`.
    fn write(&mut self, kind: Kind, last_child: Option<u32>, pages: &mut Pages<'_>) -> Result<u32, StorageError> {
        let mut page = [0; PAGE];
        self.encode(kind, last_child, &mut page, 0);
        self.cells.clear();
        self.starts.clear();
        pages.append(&page)
    }

    fn encode(&self, kind: Kind, last_child: Option<u32>, page: &mut [u8], offset: usize) {
        let content = PAGE - self.cells.len();
        let page_type = match (kind, last_child) {
            (Kind::Index, Some(_)) => 2,
            (Kind::Table, Some(_)) => 5,
            (Kind::Index, None) => 10,
            (Kind::Table, None) => 13,
        };
        // The zeros say that there are no gaps between the cells.
        let mut header = vec![page_type, 0, 0];
        header.extend((self.starts.len() as u16).to_be_bytes());
        header.extend((content as u16).to_be_bytes());
        header.push(0);
        header.extend(last_child.iter().flat_map(|child| child.to_be_bytes()));
        header.extend(self.starts.iter().flat_map(|start| ((content + start) as u16).to_be_bytes()));
        page[offset..][..header.len()].copy_from_slice(&header);
        page[content..].copy_from_slice(&self.cells);
    }
}

/// The values of a row in SQLite's encoding.
#[derive(Default)]
pub(super) struct Record {
    bytes: Vec<u8>,
    types: Vec<u8>,
    values: Vec<u8>,
}

impl Record {
    /// Replaces the values.
    pub(super) fn set<'a>(&mut self, values: impl IntoIterator<Item = ValueRef<'a>>) {
        self.types.clear();
        self.values.clear();
        for value in values {
            put_varint(put_value(value, &mut self.values), &mut self.types);
        }
        // The length of the header includes the bytes of that length.
        let mut length = self.types.len() + 1;
        loop {
            self.bytes.clear();
            put_varint(length as u64, &mut self.bytes);
            if self.bytes.len() + self.types.len() == length {
                break;
            }
            length += 1;
        }
        self.bytes.extend_from_slice(&self.types);
        self.bytes.extend_from_slice(&self.values);
    }
}

/// Appends a value and returns its serial type.
fn put_value(value: ValueRef<'_>, bytes: &mut Vec<u8>) -> u64 {
    match value {
        ValueRef::Null => 0,
        ValueRef::Integer(0) => 8,
        ValueRef::Integer(1) => 9,
        ValueRef::Integer(number) => {
            let bits_with_sign = 65 - if number < 0 { number.leading_ones() } else { number.leading_zeros() };
            let (serial_type, length) = match bits_with_sign.div_ceil(8) {
                length @ 1..=4 => (length, length),
                5 | 6 => (5, 6),
                _ => (6, 8),
            };
            bytes.extend_from_slice(&number.to_be_bytes()[8 - length as usize..]);
            serial_type.into()
        }
        ValueRef::Real(number) => {
            bytes.extend_from_slice(&number.to_be_bytes());
            7
        }
        ValueRef::Blob(blob) => {
            bytes.extend_from_slice(blob);
            12 + 2 * blob.len() as u64
        }
        ValueRef::Text(text) => {
            bytes.extend_from_slice(text);
            13 + 2 * text.len() as u64
        }
    }
}

/// Appends a number in groups of seven bits, the highest first. A ninth byte holds eight bits.
fn put_varint(number: u64, bytes: &mut Vec<u8>) {
    if number < 0x80 {
        bytes.push(number as u8);
    } else if number >> 56 == 0 {
        let groups = (u64::BITS - number.leading_zeros()).div_ceil(7);
        bytes.extend((1..groups).rev().map(|group| (number >> (7 * group)) as u8 | 0x80));
        bytes.push(number as u8 & 0x7f);
    } else {
        bytes.extend((0..8).rev().map(|group| (number >> (8 + 7 * group)) as u8 | 0x80));
        bytes.push(number as u8);
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;

    /// Goal: SQLite reads a value whose pages surround the page at 1 GiB. Method: the file begins with a hole.
    #[test]
    fn the_page_of_the_locks_is_skipped() {
        let file = tempfile::NamedTempFile::new().expect("a file can be made");
        let blob: Vec<u8> = (0..5 * PAGE).map(|place| (place % 251) as u8).collect();
        for before in 1..8 {
            let last = LOCK_PAGE - before;
            let mut offset = u64::from(last) * PAGE as u64;
            let mut sink = |page: &[u8]| {
                file.as_file().write_all_at(page, offset).expect("it is written");
                offset += PAGE as u64;
                Ok(())
            };
            let mut pages = Pages { sink: &mut sink, last };
            let mut table_of = |values: &[ValueRef<'_>]| {
                let (mut tree, mut record) = (Tree::new(Kind::Table), Record::default());
                record.set(values.iter().copied());
                tree.push(1, &record, &mut pages).and_then(|()| tree.finish(&mut pages)).expect("it is written")
            };
            let root = ValueRef::Integer(table_of(&[ValueRef::Blob(&blob)]).into());
            let catalog = table_of(&["table".into(), "t".into(), "t".into(), root, "CREATE TABLE t (v)".into()]);
            file.as_file().write_all_at(&first_page(pages.count(), catalog), 0).expect("it is written");
            let connection = rusqlite::Connection::open(file.path()).expect("it opens");
            let found: Vec<u8> = connection.query_row("SELECT v FROM t", [], |row| row.get(0)).expect("it reads");
            assert!(found == blob, "{before} pages before it");
        }
    }
}
