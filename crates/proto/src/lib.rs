//! The messages of the gRPC services, as the files in `proto/` define them.
//!
//! A message is a struct that borrows its texts and bytes from the received bytes, or from the values to send. Reading
//! and writing a message therefore allocates nothing but its lists, and [`List`] writes without one. The tests compare
//! every message with the `.proto` files. `docs/adr/0008-messages-that-borrow.md` has the reasons.
//!
//! Reading order: `wire` (fields and messages), `frames` (messages in a gRPC stream), then the services and their
//! `definitions`.

mod definitions;
mod frames;
mod wire;

#[expect(missing_docs, reason = "proto/health.proto describes the messages")]
pub mod health;
#[expect(missing_docs, reason = "proto/producer.proto describes the messages")]
pub mod producer;
#[expect(missing_docs, reason = "proto/reflection.proto describes the messages")]
pub mod reflection;
#[expect(missing_docs, reason = "google.protobuf.Timestamp is described in protobuf's documentation")]
mod timestamp;
#[expect(missing_docs, reason = "proto/worker.proto describes the messages")]
pub mod worker;

pub use definitions::{File, files};
pub use frames::{Frame, Frames, TooLarge, framed};
pub use timestamp::Timestamp;
pub use wire::{List, Malformed, Message};

/// Reads a message and writes it again.
pub type Copied = fn(&[u8]) -> Result<Vec<u8>, Malformed>;

/// Every message by its full name, for tests.
pub fn messages() -> impl Iterator<Item = (&'static str, Copied)> {
    let events: [(&str, Copied); 4] = [
        (worker::WorkerEvent::NAME, worker::WorkerEvent::copied),
        (worker::ServerEvent::NAME, worker::ServerEvent::copied),
        (producer::ProducerEvent::NAME, producer::ProducerEvent::copied),
        (producer::ServerEvent::NAME, producer::ServerEvent::copied),
    ];
    let others = [worker::MESSAGES, producer::MESSAGES, health::MESSAGES, reflection::MESSAGES, timestamp::MESSAGES];
    others.into_iter().flatten().copied().chain(events)
}
