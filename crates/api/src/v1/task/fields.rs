//! The id, the queue and the state of a task.

use schemars::JsonSchema;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::json::Text;
use crate::json_enum;
use crate::v1::limits::QUEUE_NAME_PATTERN;

/// Length of a task's id, and maximum length of the reference of a waiting task.
const ID_BYTES: usize = 36;
const REFERENCE_BYTES_MAX: usize = 47;

/// The text of a task's id, or of the reference of a waiting task. Zeros fill the rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
#[schemars(inline, description = "")]
pub struct Id(#[schemars(with = "String")] [u8; REFERENCE_BYTES_MAX]);

impl Id {
    /// Takes the text of an id.
    #[inline]
    pub fn new(text: [u8; ID_BYTES]) -> Id {
        let mut bytes = [0; REFERENCE_BYTES_MAX];
        bytes[..ID_BYTES].copy_from_slice(&text);
        Id(bytes)
    }

    /// Takes the text of an id or of a reference. `None` if it has the length of neither.
    pub fn of_text(text: &str) -> Option<Id> {
        let mut bytes = [0; REFERENCE_BYTES_MAX];
        bytes.get_mut(..text.len())?.copy_from_slice(text.as_bytes());
        (text.len() >= ID_BYTES).then_some(Id(bytes))
    }

    /// Returns the text.
    ///
    /// # Panics
    /// The bytes are not the text of an id.
    pub fn as_str(&self) -> &str {
        let length = ID_BYTES + self.0[ID_BYTES..].iter().take_while(|byte| **byte != 0).count();
        std::str::from_utf8(&self.0[..length]).expect("hexadecimal digits")
    }
}

impl Serialize for Id {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for Id {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Id, D::Error> {
        Id::of_text(&Text::deserialize(deserializer)?).ok_or_else(|| D::Error::custom("expected a task ID"))
    }
}

impl Default for Id {
    fn default() -> Id {
        Id::new(*b"00000000-0000-0000-0000-000000000000")
    }
}

/// The schema of a queue's name in a request.
#[derive(Debug, JsonSchema)]
#[schemars(inline, description = "")]
pub struct QueueName(#[schemars(pattern(QUEUE_NAME_PATTERN))] pub String);

json_enum! {
    /// The state of a task.
    #[derive(Default)]
    pub enum State {
        /// It waits for a time.
        Delayed = "DELAYED",
        /// It waits for a worker.
        #[default]
        Ready = "READY",
        /// A worker holds it.
        Leased = "LEASED",
        /// A worker has completed it.
        Completed = "COMPLETED",
        /// A worker has reported that it cannot succeed.
        Failed = "FAILED",
        /// It has used all its attempts.
        Dead = "DEAD",
        /// A client has cancelled it, or it has expired.
        Cancelled = "CANCELLED",
        /// It waits in its batch. Only clients that ask for this state, or read a reference, receive it.
        Waiting = "WAITING",
    }
}

json_enum! {
    /// The state of a task in codeQ's terms.
    #[derive(Default)]
    pub enum Status {
        /// Waiting, delayed or ready.
        #[default]
        Pending = "PENDING",
        /// Leased.
        InProgress = "IN_PROGRESS",
        /// Completed.
        Completed = "COMPLETED",
        /// Failed, dead or cancelled.
        Failed = "FAILED",
    }
}

json_enum! {
    /// Where codeQ would keep a task.
    #[derive(Default)]
    pub enum Location {
        /// Ready.
        #[default]
        PendingList = "PENDING_LIST",
        /// Delayed.
        DelayedSet = "DELAYED_ZSET",
        /// Leased.
        InProgressSet = "INPROG_SET",
        /// Dead.
        DeadSet = "DLQ_SET",
        /// Waiting, completed, failed or cancelled.
        None = "NONE",
    }
}

json_enum! {
    /// How a payload that is not JSON stands in a JSON string.
    pub enum PayloadEncoding {
        /// The string is the payload.
        Text = "text",
        /// The string is the payload in Base64.
        Base64 = "base64",
    }
}

impl State {
    /// Returns codeQ's status.
    pub const fn status(self) -> Status {
        match self {
            State::Waiting | State::Delayed | State::Ready => Status::Pending,
            State::Leased => Status::InProgress,
            State::Completed => Status::Completed,
            State::Failed | State::Dead | State::Cancelled => Status::Failed,
        }
    }

    /// Returns codeQ's location.
    pub const fn location(self) -> Location {
        match self {
            State::Delayed => Location::DelayedSet,
            State::Ready => Location::PendingList,
            State::Leased => Location::InProgressSet,
            State::Dead => Location::DeadSet,
            State::Waiting | State::Completed | State::Failed | State::Cancelled => Location::None,
        }
    }
}
