//! Artifacts: the files of a result.

use data_encoding::BASE64;
use serde::{Deserialize, Serialize, Serializer};

/// A file for the result of a task. See [`Job::attach`](crate::Job::attach).
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct NewArtifact {
    pub(crate) name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) content_type: String,
    #[serde(rename = "contentBase64", serialize_with = "base64")]
    pub(crate) content: Vec<u8>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) url: String,
}

impl NewArtifact {
    /// Creates a file that the server stores. Slashes separate the parts of `name`.
    pub fn new(name: &str, content: impl Into<Vec<u8>>) -> NewArtifact {
        NewArtifact { name: name.into(), content_type: String::new(), content: content.into(), url: String::new() }
    }

    /// Refers to a file that the program has stored at `url`.
    pub fn at(name: &str, url: &str) -> NewArtifact {
        NewArtifact { url: url.into(), ..NewArtifact::new(name, []) }
    }

    /// Sets the media type, such as `text/plain`.
    #[must_use]
    pub fn content_type(self, media_type: &str) -> NewArtifact {
        NewArtifact { content_type: media_type.into(), ..self }
    }

    /// Approximate size in a request, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        100 + self.name.len() + self.url.len() + BASE64.encode_len(self.content.len())
    }
}

fn base64<S: Serializer>(content: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&BASE64.encode(content))
}

/// A file of a result. [`Client::artifact`](crate::Client::artifact) downloads it.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Artifact {
    /// The name, unique in the result.
    pub name: String,
    /// The media type. May be empty.
    #[serde(default)]
    pub content_type: String,
    /// The size in bytes, if the server stores the content.
    pub size: Option<u64>,
    /// Where clients read it.
    pub url: String,
}
