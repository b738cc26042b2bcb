//! The tests of the state machine. They are one program, which is built and run faster than several.

mod admission;
mod batch_steps;
mod batches;
mod channels;
mod deletion;
mod failures;
mod figures;
mod formats;
mod lifetimes;
mod listing;
mod owners;
mod paging;
mod quotas;
mod redrives;
mod reruns;
mod room;
mod saves;
mod schedules;
mod scripts;
mod sessions;
mod spread;
mod support;
mod timers;
mod values;
mod waiting;
mod workflows;
