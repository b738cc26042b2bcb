//! The id, the queue and the state of a task.

use schemars::JsonSchema;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::json::Text;
use crate::json_enum;
use crate::v1::limits::QUEUE_NAME_PATTERN;

/// The text of a task's id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
#[schemars(inline, description = "")]
pub struct Id(#[schemars(with = "String")] pub [u8; 36]);

impl Id {
    /// Returns the text.
    ///
    /// # Panics
    /// The bytes are not the text of an id.
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).expect("hexadecimal digits")
    }
}

impl Serialize for Id {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for Id {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Id, D::Error> {
        Text::deserialize(deserializer)?
            .as_bytes()
            .try_into()
            .map(Id)
            .map_err(|_| D::Error::custom("expected a task ID"))
    }
}

impl Default for Id {
    fn default() -> Id {
        Id(*b"00000000-0000-0000-0000-000000000000")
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
    }
}

json_enum! {
    /// The state of a task in codeQ's terms.
    #[derive(Default)]
    pub enum Status {
        /// Delayed or ready.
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
        /// Completed, failed or cancelled.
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
            State::Delayed | State::Ready => Status::Pending,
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
            State::Completed | State::Failed | State::Cancelled => Location::None,
        }
    }
}
