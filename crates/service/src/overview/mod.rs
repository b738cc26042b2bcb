//! The live figures that a dashboard shows: at once as an overview, or as a subscription to their changes. Also
//! the charts of up to 30 days.
//!
//! A subscription consists of topics. Each has a task that produces its updates, and the subscriber receives them in
//! the order in which they arrive.

mod chart;
mod figures;
mod follow;
mod overviews;
mod resume;
mod subscription;
mod viewer;

pub use figures::{OverviewRequest, Range};
pub use overviews::{Overviews, check_totals};
pub use resume::ResumeId;
pub use subscription::{StreamRequest, Subscription, Topic, Update};
