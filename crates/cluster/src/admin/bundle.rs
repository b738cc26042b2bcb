//! Diagnostics of all nodes in one file, for troubleshooting.
//!
//! The file is an uncompressed tar with a folder for each node that answered. The server supplies the contents of the
//! folders ([`Handle::describe_with`]), which must not contain secrets. `bundle.json` names the node that made the file
//! and the nodes that did not answer.
//!
//! ```text
//! request           the actor
//! answer of a node  for each part its name (length, UTF-8) and its content (length, bytes)
//! ```

use std::io::{self, Read};
use std::pin::Pin;
use std::time::Duration;

use base::codec::{Malformed, Reader, Write};
use base::machine::StateMachine;
use storage::backup::{Backup, Content};

use crate::admin::action::Right;
use crate::backup::archive::NoBackup;
use crate::events::collect::ask_all;
use crate::handle::Handle;
use crate::health::exchange::report_to_all;
use crate::http::manifest::AboutBundle;
use crate::peer::requests::RequestKind;
use crate::state::State;

/// Bytes of one node's diagnostics. Longer ones are truncated and listed in `bundle.json`.
pub const NODE_BYTES_MAX: usize = 8 << 20;

/// Files of one node; more are left out.
const PARTS_MAX: usize = 32;

/// Longest time for an answer of another node.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// File names and contents.
pub type Parts = Vec<(String, Vec<u8>)>;

/// The finished bundle. Reading it yields the bytes of the file.
pub struct Bundle(Backup);

impl Bundle {
    /// Bytes left to read.
    pub fn left(&self) -> u64 {
        self.0.left()
    }
}

impl Read for Bundle {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl<S: StateMachine> Handle<S> {
    /// Sets the function that returns this node's diagnostics. Only the first call has an effect.
    #[doc(hidden)]
    pub fn describe_with(
        &self,
        describe: impl Fn() -> Pin<Box<dyn Future<Output = Parts> + Send>> + Send + Sync + 'static,
    ) {
        // An error means that a function is set already.
        let _ = self.state.admin.diagnostics.set(Box::new(describe));
    }

    /// Sets the function that returns this node's page `/cluster/status` for other members. An empty page means no
    /// answer. Only the first call has an effect.
    #[doc(hidden)]
    pub fn show_status_with(&self, page: impl Fn() -> Vec<u8> + Send + Sync + 'static) {
        // An error means that a function is set already.
        let _ = self.state.admin.status_page.set(Box::new(page));
    }

    /// Sets the function that returns what the application tells the other members in each health report, at most
    /// [`NOTES_BYTES_MAX`](crate::NOTES_BYTES_MAX) bytes. They find it in
    /// [`Inspection::reports`](crate::view::Inspection::reports). Only the first call has an effect.
    #[doc(hidden)]
    pub fn report_with(&self, notes: impl Fn() -> Vec<u8> + Send + Sync + 'static) {
        // An error means that a function is set already.
        let _ = self.state.health.notes.set(Box::new(notes));
    }

    /// Sets the function that receives the notes of each health report of another member. It must return quickly. Only
    /// the first call has an effect.
    #[doc(hidden)]
    pub fn on_notes(&self, receive: impl Fn(&[u8]) + Send + Sync + 'static) {
        // An error means that a function is set already.
        let _ = self.state.health.on_notes.set(Box::new(receive));
    }

    /// Sends a health report with the current notes to every connected member, before the next one is due.
    #[doc(hidden)]
    pub fn report_now(&self) {
        report_to_all(&self.state);
    }

    /// Collects the diagnostics of all nodes, for at most 5 s, and returns them in one file together with `more`, which
    /// concerns the whole cluster.
    ///
    /// # Errors
    /// The user lacks the permission, or a part's name is too long.
    #[doc(hidden)]
    pub async fn bundle(&self, more: Parts) -> Result<Bundle, NoBackup> {
        self.actor.check(Right::Administer).map_err(|refused| NoBackup::NotAllowed(refused.to_string()))?;
        let mut who = Vec::new();
        self.actor.encode(&mut who);
        let own = read(&describe(&self.state).await).expect("it was written just now");
        let mut nodes = vec![(self.identity().node.clone(), own)];
        let mut missing = Vec::new();
        for (member, answer) in ask_all(&self.state, RequestKind::Describe, ANSWER_MAX, |_| who.clone()).await {
            match answer.and_then(|answer| read(&answer).ok()) {
                Some(parts) => nodes.push((member.name, parts)),
                None => missing.push(member.name),
            }
        }
        let made_at = self.state.clock.now().wall;
        let mut cut: Vec<String> = Vec::new();
        for (node, parts) in &mut nodes {
            cut.extend(limit(parts).into_iter().map(|name| format!("{node}/{name}")));
        }
        let about = AboutBundle {
            build: env!("CARGO_PKG_VERSION"),
            node: self.identity().node.clone(),
            cluster_id: self.cluster().map(|cluster| cluster.id.to_string()),
            created_at_ms: made_at.0,
            nodes: nodes.iter().map(|(node, _)| node.clone()).collect(),
            missing,
            cut,
        };
        let mut all = vec![("bundle.json".to_owned(), Content::Text(about.encode()))];
        all.extend(more.into_iter().map(|(name, bytes)| (name, Content::Text(bytes))));
        for (node, parts) in nodes {
            all.extend(parts.into_iter().map(|(name, bytes)| (format!("{node}/{name}"), Content::Text(bytes))));
        }
        Backup::new(all, made_at.0 / 1000).map(Bundle).map_err(NoBackup::Failed)
    }
}

/// Encodes this node's diagnostics.
pub(crate) async fn describe<S: StateMachine>(state: &State<S>) -> Vec<u8> {
    let mut parts = match state.admin.diagnostics.get() {
        Some(describe) => describe().await,
        None => Parts::new(),
    };
    // One byte more than the limit shows the receiver that the contents were truncated.
    parts.truncate(PARTS_MAX);
    let mut left = NODE_BYTES_MAX + 1;
    let mut answer = Vec::new();
    for (name, bytes) in parts {
        let length = bytes.len().min(left);
        left -= length;
        answer.put_bytes(name.as_bytes());
        answer.put_bytes(&bytes[..length]);
    }
    answer
}

fn read(answer: &[u8]) -> Result<Parts, Malformed> {
    let mut reader = Reader::new(answer);
    let mut parts = Parts::new();
    while !reader.is_empty() && parts.len() < PARTS_MAX {
        let name = std::str::from_utf8(reader.bytes()?).map_err(|_| Malformed)?;
        // The name becomes a file name on the operator's disk.
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '.');
        if name.is_empty() || name.starts_with('.') || !name.chars().all(is_plain) {
            return Err(Malformed);
        }
        parts.push((name.into(), reader.bytes()?.to_vec()));
    }
    Ok(parts)
}

/// Truncates the parts to [`NODE_BYTES_MAX`] in total. Returns the names of truncated parts.
fn limit(parts: &mut Parts) -> Vec<String> {
    let mut left = NODE_BYTES_MAX;
    let mut cut = Vec::new();
    for (name, bytes) in parts {
        if bytes.len() > left || left == 0 {
            cut.push(name.clone());
        }
        bytes.truncate(left);
        left -= bytes.len();
    }
    cut
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a node's diagnostics are limited in size, truncated parts are named, and a part's name cannot refer to a
    /// path outside its folder.
    #[test]
    fn the_diagnostics_of_a_node_are_limited() {
        let part = |name: &str, length: usize| (name.to_owned(), vec![b'x'; length]);
        let mut parts = vec![part("a.json", 5), part("b.txt", NODE_BYTES_MAX), part("c.txt", 1)];
        assert_eq!(limit(&mut parts), ["b.txt", "c.txt"]);
        assert_eq!(parts.iter().map(|(_, bytes)| bytes.len()).sum::<usize>(), NODE_BYTES_MAX);
        let mut whole = vec![part("a.json", NODE_BYTES_MAX)];
        assert_eq!(limit(&mut whole), [""; 0]);
        for name in ["../a", "/a", "", ".", "a/b", "ä"] {
            let mut answer = Vec::new();
            answer.put_bytes(name.as_bytes());
            answer.put_bytes(b"x");
            assert_eq!(read(&answer), Err(Malformed), "{name}");
        }
        let mut answer = Vec::new();
        answer.put_bytes(b"a.json");
        answer.put_bytes(b"x");
        assert_eq!(read(&answer), Ok(vec![part("a.json", 1)]));
        assert!((1..answer.len()).all(|length| read(&answer[..length]).is_err()), "a part of an answer is none");
    }
}
