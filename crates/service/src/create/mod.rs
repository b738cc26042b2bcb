//! Creates tasks.
//!
//! A transport fills a [`NewTask`]. [`TaskCreator::check`] turns it into an operation, and [`TaskCreator::create`] or
//! [`TaskCreator::create_all`] submits it.

mod creator;
mod imported;
mod new_task;
mod own_values;
mod routing;
mod successor;
mod webhooks;

pub use creator::{CreateResult, TaskCreator, TraceContext};
pub use new_task::{NewTask, check_outside_batch, own_key};
pub use own_values::OwnValues;
pub use routing::Creations;
pub use successor::{SUCCESSOR_HEADER, Succession};
pub use webhooks::WebhookGate;
