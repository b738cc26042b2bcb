//! Backups and checkpoints over HTTP.

use std::collections::BTreeMap;
use std::io::{Read, Write};

use api::v1::cluster::backups::{Checkpoints, MemberCheckpoints, Restored, ShardCheckpoint};
use api::{ApiResult, Code, Problem};
use auth::Action;
use base::{Index, ShardId};
use bytes::Bytes;
use cluster::backup::NoBackup;
use cluster::{Freshness, NotRestored, StorageError};
use config::settings::Settings;
use http_body_util::BodyExt;
use hyper::Method;
use hyper::body::Incoming;
use service::error::{invalid_body, unavailable};
use service::queries;
use service::shards::Shards;
use tokio::sync::mpsc::channel;
use transport::Pieces;

use crate::call::Call;
use crate::cluster::actions::on_behalf_of;
use crate::reply::Reply;
use crate::route::{RequestBody, ResponseBody, Route, ready};

/// Size of a piece of a file, and maximum number of pieces that wait for the client.
const PIECE_BYTES: usize = 256 << 10;
const PIECES_MAX: usize = 4;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/cluster/snapshot", Action::Operate, |ctx, call, _| Box::pin(save(&ctx.shards, call)))
            .named("downloadBackup", "Download a backup")
            .audited("backup")
            .query(&["local"])
            .responds(200, ResponseBody::Tar),
        // The edge passes the unread body to `restore`.
        Route::new(Method::PUT, "/cluster/snapshot", Action::AdministerCluster, |_, _, _| {
            ready(Err(invalid_body("the body is a backup")))
        })
        .named("restoreBackup", "Restore a backup")
        .audited("backup")
        .query(&["confirm"])
        .body(RequestBody::Archive)
        .returns::<Restored>(200),
        Route::new(Method::POST, "/cluster/snapshot/trigger", Action::Operate, |ctx, call, _| {
            Box::pin(checkpoint(&ctx.shards, call))
        })
        .named("writeCheckpoints", "Write checkpoints on all members")
        .audited("checkpoints")
        .returns::<Checkpoints>(200),
    ]
}

/// Creates a backup of all shards. It includes everything that was committed before the request. With `?local`, it
/// includes only what this node has applied.
async fn save(shards: &Shards, call: &Call) -> ApiResult<Reply> {
    shards.check_running()?;
    let local = call.query("local").is_some_and(|value| value != "false");
    if !local {
        confirm(shards).await?;
    }
    let backup = shards.node().backup(local).await.map_err(no_backup)?;
    let left = backup.left();
    let name = format!("codeq-{}-{}.tar", backup.manifest.node, backup.manifest.created_at_ms);
    Ok(Reply::file(&name, send_file(backup, left)))
}

/// Replaces all data of the cluster with the backup in the body. `?confirm` must be the id of the cluster.
pub(crate) async fn restore(shards: &Shards, settings: &Settings, call: &Call, mut body: Incoming) -> ApiResult<Reply> {
    shards.check_running()?;
    let cluster = shards.node().cluster().map(|cluster| cluster.id.to_string()).unwrap_or_default();
    if call.query("confirm").as_deref() != Some(cluster.as_str()) {
        let detail = format!("a restore replaces all data of this cluster; to confirm it, add ?confirm={cluster}");
        return Err(Box::new(Problem::new(Code::WrongCluster, detail).field("confirm")));
    }
    let node = on_behalf_of(shards.node(), call);
    let mut upload = node.upload().map_err(not_restored)?;
    let timeout = settings.http.body_timeout.to_std();
    loop {
        let late = |_| Box::new(Problem::new(Code::RequestTimeout, "the server did not receive the body in time"));
        let Some(frame) = tokio::time::timeout(timeout, body.frame()).await.map_err(late)? else { break };
        let frame = frame.map_err(|_| invalid_body("the body ended before it was complete"))?;
        if let Some(bytes) = frame.data_ref() {
            // This rarely blocks: writes go to the page cache, and the upload is synced only when it is complete.
            upload.write_all(bytes).map_err(|cause| not_written(&cause))?;
        }
    }
    let manifest = node.restore(upload).await.map_err(not_restored)?;
    let incarnation = shards.node().cluster().map(|cluster| cluster.incarnation.to_string()).unwrap_or_default();
    let restored = Restored {
        ok: true,
        cluster_incarnation: incarnation,
        created_at_ms: manifest.created_at_ms,
        groups: manifest.groups.len(),
    };
    Ok(Reply::of(200, &restored))
}

/// Makes every member write a checkpoint of every shard. The checkpoints include everything that was acknowledged
/// before the request.
async fn checkpoint(shards: &Shards, call: &Call) -> ApiResult<Reply> {
    shards.check_running()?;
    let confirmed = confirm(shards).await?;
    let members = on_behalf_of(shards.node(), call).checkpoint_all(&confirmed).await.map_err(no_backup)?;
    let ok = members.iter().all(|(_, saved)| saved.is_some());
    let members = members.into_iter().map(|(name, saved)| member_to_api(name, saved)).collect();
    Ok(Reply::of(200, &Checkpoints { ok, members }))
}

fn member_to_api(name: String, saved: Option<BTreeMap<ShardId, Index>>) -> MemberCheckpoints {
    let shard = |(shard, index): (ShardId, Index)| ShardCheckpoint { group: shard.0, applied_index: index.0 };
    MemberCheckpoints {
        name,
        error: saved.is_none().then_some("the member is unreachable, or did not catch up in time"),
        groups: saved.map(|saved| saved.into_iter().map(shard).collect()),
    }
}

/// Waits until this node has applied everything that is acknowledged. Returns the index of each shard.
async fn confirm(shards: &Shards) -> ApiResult<BTreeMap<ShardId, Index>> {
    let mut confirmed = BTreeMap::new();
    for shard in shards.all() {
        let (position, _) = shards.read(shard, queries::policy(), Freshness::Linearizable).await?;
        confirmed.insert(shard, position.index);
    }
    Ok(confirmed)
}

/// Sends a file of `left` bytes, and reads it as fast as the client receives it.
pub(super) fn send_file(mut file: impl Read + Send + 'static, left: u64) -> Pieces {
    let (sender, pieces) = channel(PIECES_MAX);
    tokio::task::spawn_blocking(move || {
        loop {
            let mut buffer = vec![0; PIECE_BYTES];
            let piece = match file.read(&mut buffer) {
                Ok(0) => return,
                Ok(length) => {
                    buffer.truncate(length);
                    Ok(Bytes::from(buffer))
                }
                Err(error) => {
                    tracing::error!(event = "backup.failed", %error, "cannot read a file that is being sent");
                    Err(error)
                }
            };
            let failed = piece.is_err();
            // The client may have disconnected.
            if sender.blocking_send(piece).is_err() || failed {
                return;
            }
        }
    });
    Pieces { left: Some(left), pieces, held: None, on_complete: None }
}

fn not_written(cause: &std::io::Error) -> Box<Problem> {
    let detail = format!("this node cannot write the backup to its disk: {cause}");
    let is_full = matches!(cause.kind(), std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded);
    Box::new(Problem::new(if is_full { Code::NoSpace } else { Code::Internal }, detail))
}

fn not_restored(why: NotRestored) -> Box<Problem> {
    Box::new(match why {
        NotRestored::NotRunning => {
            Problem::new(Code::NotReady, "the server is starting or stopping; retry the request").retry_after(1000)
        }
        NotRestored::InMemory => {
            Problem::new(Code::NothingStored, "this node stores its data in memory only (storage.provider)")
        }
        NotRestored::Busy => {
            Problem::new(Code::Overloaded, "another restore is in progress; retry the request").retry_after(1000)
        }
        NotRestored::BadBackup(what) => Problem::new(Code::RestoreRefused, what),
        NotRestored::Refused(why) => {
            Problem::new(Code::RestoreRefused, format!("the restore failed and changed no data: {why}"))
        }
        NotRestored::NoLeader => return unavailable(cluster::Unavailable::NoLeader),
        NotRestored::Unknown => Problem::new(
            Code::OutcomeUnknown,
            "the result of the restore is unknown; it succeeded if clusterIncarnation in /cluster/status has changed",
        ),
        NotRestored::Failed(StorageError::Failed { cause, .. }) => return not_written(&cause),
        NotRestored::Failed(error) => {
            Problem::new(Code::Internal, format!("the restore failed and changed no data: {error}"))
        }
    })
}

pub(super) fn no_backup(why: NoBackup) -> Box<Problem> {
    Box::new(match why {
        NoBackup::NotRunning => {
            Problem::new(Code::NotReady, "the server is starting or stopping; retry the request").retry_after(1000)
        }
        NoBackup::InMemory => {
            Problem::new(Code::NothingStored, "this node stores its data in memory only (storage.provider)")
        }
        NoBackup::Busy => Problem::new(Code::Overloaded, "this node is already creating a backup; retry the request")
            .retry_after(1000),
        NoBackup::NotAllowed(why) => Problem::new(Code::OperatorRequired, why),
        NoBackup::Failed(cluster::StorageError::Damaged { what, .. }) => Problem::new(
            Code::DataDamaged,
            format!("the data of this node is damaged ({what}); make the backup on another node"),
        )
        .retry_after(1000),
        NoBackup::Failed(error) if error.is_full() => Problem::new(Code::NoSpace, format!("this node {error}")),
        NoBackup::Failed(error) => Problem::new(Code::Internal, format!("this node cannot create the file: {error}")),
    })
}
