//! Artifacts: files that a worker attaches to the result of a task.

use serde::{Deserialize, Serialize};

/// An artifact, without its content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Artifact {
    /// The name, unique in the result.
    pub name: Box<str>,
    /// Where clients read it.
    pub url: Box<str>,
    /// The media type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_type: Option<Box<str>>,
    /// The size in bytes. `None`: only the URL is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
}

impl Artifact {
    /// Returns the size of its texts and of its content.
    pub(crate) fn stored_bytes(&self) -> usize {
        let texts = self.name.len() + self.url.len() + self.content_type.as_deref().map_or(0, str::len);
        texts + self.size.unwrap_or(0) as usize
    }
}

/// An artifact, with its content if the shard stores it.
pub type Upload<'a> = (Artifact, Option<&'a [u8]>);
