//! The bytes of artifacts.
//!
//! The options of a task list its artifacts. Their contents are in a table of their own, in the same slices as the
//! records of ended tasks, so that reading a task does not load them.

use std::sync::Arc;

use base::codec::{Malformed, Reader, Write};

use crate::format::fields;
use crate::format::tables::ARTIFACTS;
use crate::types::artifacts::Upload;

/// The table with the contents of artifacts, under the keys of their tasks.
pub const TABLE: base::rows::TableId = ARTIFACTS;

pub(crate) fn put_uploads(artifacts: &[Upload<'_>], bytes: &mut Vec<u8>) {
    bytes.put_varint(artifacts.len() as u64);
    for (artifact, content) in artifacts {
        bytes.put_bytes(serde_json::to_string(artifact).expect("texts and numbers are JSON values").as_bytes());
        bytes.put_u8(u8::from(content.is_some()));
        content.iter().for_each(|content| bytes.put_bytes(content));
    }
}

pub(crate) fn uploads<'a>(r: &mut Reader<'a>) -> Result<Vec<Upload<'a>>, Malformed> {
    let one = |r: &mut Reader<'a>| {
        let artifact = serde_json::from_str(r.text()?).map_err(|_| Malformed)?;
        Ok((artifact, if fields::flag(r)? { Some(r.bytes()?) } else { None }))
    };
    (0..r.varint()?).map(|_| one(r)).collect()
}

/// Finds an artifact in the contents of a task.
pub fn find<'a>(contents: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let mut reader = Reader::new(contents);
    while let (Ok(found), Ok(content)) = (reader.text(), reader.bytes()) {
        if found == name {
            return Some(content);
        }
    }
    None
}

/// Returns the contents of the artifacts that have one, as a row of [`TABLE`] stores them. `None` if there are none.
pub(crate) fn encode_contents(artifacts: &[Upload<'_>]) -> Option<Arc<[u8]>> {
    let mut contents = Vec::new();
    for (artifact, content) in artifacts {
        if let Some(content) = content {
            contents.put_bytes(artifact.name.as_bytes());
            contents.put_bytes(content);
        }
    }
    (!contents.is_empty()).then(|| contents.into())
}
