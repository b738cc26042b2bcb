//! Transfer of the parts of a backup to a member that stages them, see [`crate::backup::restore`].
//!
//! ```text
//! request   entry that has begun the restore (8), incarnation (8), group (2), length of the part (varint),
//!           its SHA-256 (32), offset (varint), bytes
//! response  0 and the number of bytes received (varint), or 1: the part is staged, or 2 and the reason for a refusal
//! ```

use std::sync::Arc;
use std::time::Duration;

use base::codec::{Malformed, Reader, Write};
use base::machine::StateMachine;
use base::{Incarnation, Index, ShardId};
use bytes::Bytes;
use replica::RestoreId;
use storage::backup::BackupFile;
use tokio::time::timeout;

use crate::backup::staging::{Piece, StagingProgress};
use crate::http::manifest::SavedGroup;
use crate::peer::links::Link;
use crate::peer::requests::RequestKind;
use crate::state::State;

/// Bytes in one request.
const PIECE_BYTES: usize = 256 << 10;

/// Longest time for an answer, apart from the time to verify a part.
const ANSWER_MAX: Duration = Duration::from_secs(600);

/// Slowest rate at which the member verifies a part before it answers the last piece.
const VERIFIED_BYTES_PER_SECOND_MIN: u64 = 2 << 20;

/// Longest time for a member that lags behind to apply the entry that starts the restore.
const NEWS_MAX: Duration = Duration::from_secs(10);

/// Sends all parts one after another and waits until they are staged.
///
/// # Errors
/// The reason as text.
pub(crate) async fn send<S: StateMachine>(
    link: &Link<S>,
    id: RestoreId,
    file: &Arc<BackupFile>,
    groups: &[SavedGroup],
) -> Result<(), String> {
    for group in groups {
        let part = file.part(&group.file).ok_or_else(|| format!("{} is missing from the backup", group.file))?;
        let sha256 = file.clone();
        let found = part.clone();
        let sha256 = tokio::task::spawn_blocking(move || sha256.sha256(&found)).await;
        let sha256 = sha256.map_err(|_| "this node is stopping")?.map_err(|error| error.to_string())?;
        let mut offset = 0;
        let mut buffer = vec![0; PIECE_BYTES];
        loop {
            let read = file.read_at(part, offset, &mut buffer).map_err(|error| error.to_string())?;
            let bytes = &buffer[..read];
            let piece = Piece { id, shard: ShardId(group.group), length: part.length, sha256, offset, bytes };
            let mut body = Vec::with_capacity(read + 96);
            put(&piece, &mut body);
            let answer = link.request(RequestKind::Stage, body).ok_or("the member cannot be reached")?;
            let answer = timeout(answer_max(&piece), answer).await.map_err(|_| "the member did not answer in time")?;
            let answer = answer.map_err(|_| "the connection was lost")?;
            match read_progress(&answer).map_err(|Malformed| "the member sent an invalid answer")? {
                StagingProgress::Received(received) if received <= part.length => offset = received,
                StagingProgress::Received(_) => return Err("the member sent an invalid answer".into()),
                StagingProgress::Staged => break,
                StagingProgress::Refused(why) => return Err(why),
            }
        }
    }
    Ok(())
}

/// Returns the longest time for the answer to a piece.
fn answer_max(piece: &Piece<'_>) -> Duration {
    let is_last = piece.offset + piece.bytes.len() as u64 >= piece.length;
    ANSWER_MAX + Duration::from_secs(if is_last { piece.length / VERIFIED_BYTES_PER_SECOND_MIN } else { 0 })
}

/// Stages a piece after this node has applied the start of the restore.
pub(crate) async fn take<S: StateMachine>(state: &Arc<State<S>>, body: &Bytes) -> Option<Vec<u8>> {
    let id = read_id(&mut Reader::new(body)).ok()?;
    let mut status = state.published.status.subscribe();
    let heard = status.wait_for(|status| {
        let first = status.restores.get(&ShardId(0)).copied().unwrap_or_default();
        first.last.is_some_and(|last| last.begun >= id.begun)
    });
    let is_pending = timeout(NEWS_MAX, heard).await.ok().and_then(Result::ok).is_some_and(|status| {
        let first = status.restores.get(&ShardId(0)).copied().unwrap_or_default();
        first.last == Some(id) && first.pending
    });
    let mut answer = Vec::new();
    if !is_pending {
        put_progress(
            &StagingProgress::Refused("the member has not received the start of the restore".into()),
            &mut answer,
        );
        return Some(answer);
    }
    let state = state.clone();
    let body = body.clone();
    let taken = tokio::task::spawn_blocking(move || {
        let piece = read(&body).ok()?;
        Some(
            state
                .backups
                .staging
                .take::<S>(&piece, &state.health.alarms)
                .unwrap_or_else(|error| StagingProgress::Refused(error.to_string())),
        )
    });
    put_progress(&taken.await.ok()??, &mut answer);
    Some(answer)
}

fn put(piece: &Piece<'_>, body: &mut Vec<u8>) {
    body.put_u64(piece.id.begun.0);
    body.put_u64(piece.id.incarnation.0);
    body.put_u16(piece.shard.0);
    body.put_varint(piece.length);
    body.extend_from_slice(&piece.sha256);
    body.put_varint(piece.offset);
    body.put_bytes(piece.bytes);
}

fn read_id(reader: &mut Reader<'_>) -> Result<RestoreId, Malformed> {
    Ok(RestoreId { begun: Index(reader.u64()?), incarnation: Incarnation(reader.u64()?) })
}

fn read(body: &[u8]) -> Result<Piece<'_>, Malformed> {
    let mut reader = Reader::new(body);
    let id = read_id(&mut reader)?;
    let shard = ShardId(reader.u16()?);
    let length = reader.varint()?;
    let sha256 = reader.array()?;
    let piece = Piece { id, shard, length, sha256, offset: reader.varint()?, bytes: reader.bytes()? };
    reader.finish()?;
    Ok(piece)
}

fn put_progress(progress: &StagingProgress, body: &mut Vec<u8>) {
    match progress {
        StagingProgress::Received(count) => {
            body.put_u8(0);
            body.put_varint(*count);
        }
        StagingProgress::Staged => body.put_u8(1),
        StagingProgress::Refused(why) => {
            body.put_u8(2);
            body.put_bytes(why.as_bytes());
        }
    }
}

fn read_progress(body: &[u8]) -> Result<StagingProgress, Malformed> {
    let mut reader = Reader::new(body);
    let progress = match reader.u8()? {
        0 => StagingProgress::Received(reader.varint()?),
        1 => StagingProgress::Staged,
        2 => StagingProgress::Refused(reader.text()?.to_owned()),
        _ => return Err(Malformed),
    };
    reader.finish()?;
    Ok(progress)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_piece_gets_time_for_the_size_of_its_part() {
        let (id, length) = (RestoreId { begun: Index(7), incarnation: Incarnation(9) }, 20 << 30);
        let piece = |offset| Piece { id, shard: ShardId(0), length, sha256: [5; 32], offset, bytes: b"abc" };
        assert_eq!([length - 4, length - 3].map(|offset| answer_max(&piece(offset)).as_secs()), [600, 10_840]);
    }

    #[test]
    fn pieces_and_their_answers_decode() {
        let id = RestoreId { begun: Index(7), incarnation: Incarnation(9) };
        let piece = Piece { id, shard: ShardId(3), length: 1 << 40, sha256: [5; 32], offset: 300, bytes: b"abc" };
        let mut body = Vec::new();
        put(&piece, &mut body);
        let back = read(&body).expect("it reads back");
        assert_eq!((back.id, back.shard, back.length, back.offset), (id, ShardId(3), 1 << 40, 300));
        assert_eq!((back.sha256, back.bytes), ([5; 32], &b"abc"[..]));
        assert!((0..body.len()).all(|length| read(&body[..length]).is_err()));
        for progress in
            [StagingProgress::Received(12), StagingProgress::Staged, StagingProgress::Refused("no room".into())]
        {
            let mut body = Vec::new();
            put_progress(&progress, &mut body);
            assert_eq!(read_progress(&body), Ok(progress));
        }
    }
}
