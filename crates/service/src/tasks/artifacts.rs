//! Reads the content of an artifact.

use std::io::ErrorKind;

use api::{ApiResult, Code, Problem};
use base::rows::Row;
use cluster::Freshness;
use queue::TaskId;
use queue::artifacts::{self, Artifact, TABLE};

use crate::artifacts::files;
use crate::caller::Caller;
use crate::error::{LegacyErrorText, rows_unavailable, task_not_found};
use crate::reading::{Consistency, Observed, ReadOptions};
use crate::tasks::service::Tasks;
use crate::{find, queries, sight};

/// The content of an artifact, or its place.
pub enum Download {
    /// This node has the content.
    Content {
        /// The media type that the worker has named.
        content_type: Option<Box<str>>,
        /// The content.
        bytes: Vec<u8>,
    },
    /// The artifact is a file of another member.
    AtMember {
        /// The public URL of the member.
        url: String,
    },
}

impl Tasks {
    /// Reads the artifact `name` of a task's result.
    pub async fn artifact(
        &self,
        caller: Caller<'_>,
        id: &str,
        name: &str,
        options: &ReadOptions,
    ) -> ApiResult<Observed<Download>> {
        let id = self.shards.task_id(id, LegacyErrorText::Tasks)?;
        let reading = options.reading(&self.shards, Consistency::Linearizable)?;
        self.shards.check_running()?;
        let (position, task) = find::task(&self.shards, caller.tenant(), id, reading.freshness(id.shard)).await?;
        let task = task.ok_or_else(|| task_not_found(LegacyErrorText::Tasks))?;
        sight::check_task_or_batch(&self.shards, &self.batch_queues, caller, &task).await?;
        let all = task.options.as_ref().map(|options| &options.artifacts[..]).unwrap_or_default();
        let artifact = all.iter().find(|artifact| *artifact.name == *name);
        let artifact = &artifact.ok_or_else(|| not_found("the result has no artifact with this name"))?.clone();
        // The contents of a result are stored together.
        let bytes: u64 = all.iter().filter_map(|artifact| artifact.size).sum();
        drop(task);
        let room = self.rooms.responses.reserve(bytes as usize).await?;
        // An artifact without a size has a URL that the worker chose, which must not select a file.
        if let Some(holder) = files::node_in(&artifact.url).filter(|_| artifact.size.is_some()) {
            let value = self.read_file(&id, artifact, holder).await?;
            return Ok(Observed { value, positions: vec![position], age: None, room });
        }
        let bytes = self.read_replicated(id, name).await?;
        let content = Download::Content { content_type: artifact.content_type.clone(), bytes };
        Ok(Observed { room, ..reading.observed(position, content)? })
    }

    async fn read_replicated(&self, id: TaskId, name: &str) -> ApiResult<Vec<u8>> {
        // The contents can move from memory to the checkpoint between the two reads.
        for _ in 0..2 {
            let (_, recent) = self.shards.read(id.shard, queries::artifact_contents(id), Freshness::STALE).await?;
            let stored = match &recent {
                Some(_) => None,
                None => {
                    let row = self.shards.node().find_row(id.shard, &[TABLE], id.key.0 as i64).await;
                    row.map_err(|why| rows_unavailable(&why))?
                }
            };
            let stored = stored.as_ref().and_then(|(_, row)| Row(&row.bytes).reader().maybe_bytes().ok().flatten());
            if let Some(content) = recent.as_deref().or(stored).and_then(|contents| artifacts::find(contents, name)) {
                return Ok(content.to_vec());
            }
        }
        Err(not_found("the server does not store the content of this artifact; read it at its url"))
    }

    /// Reads an artifact that is a file of the node `holder`. If that is another member, refers to it: this node may
    /// have a file of the same name from before a redrive.
    async fn read_file(&self, id: &TaskId, artifact: &Artifact, holder: &str) -> ApiResult<Download> {
        let node = self.shards.node();
        let members = node.members();
        let other = members.named(holder).filter(|member| member.name != node.identity().node);
        if let Some(member) = other.filter(|member| !member.url.is_empty()) {
            return Ok(Download::AtMember { url: member.url.clone() });
        }
        let lost = |why: &str| not_found(&format!("the artifact is the file {}, and this node {why}", artifact.url));
        let directory = self.settings.artifacts.directory.as_ref();
        let directory = directory.ok_or_else(|| lost("keeps no files (artifacts.mode)"))?;
        match files::read(files::path(directory, id, &artifact.name)).await {
            Ok(bytes) if Some(bytes.len() as u64) == artifact.size => {
                Ok(Download::Content { content_type: artifact.content_type.clone(), bytes })
            }
            Ok(_) => Err(lost("has a file of another size in its place")),
            Err(why) if why.kind() == ErrorKind::NotFound => Err(lost("does not have it")),
            Err(why) => {
                let url = &*artifact.url;
                tracing::error!(event = "artifacts.failed", url, %why, "an artifact could not be read");
                Err(Box::new(Problem::new(Code::Internal, "the artifact could not be read; see the server's log")))
            }
        }
    }
}

fn not_found(detail: &str) -> Box<Problem> {
    Box::new(Problem::new(Code::ArtifactNotFound, detail))
}
