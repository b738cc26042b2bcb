//! How commands reach a server.
//!
//! | module | purpose |
//! |---|---|
//! | `endpoint` | the server options, and the client that they configure |
//! | `profile`, `codeq_profile`, `tokens`, `dev_cluster` | where servers and tokens come from if no option names them |
//! | `operator` | requests to the cluster API, which try each server once |
//! | `event_stream`, `file_body` | long responses and long requests |
//! | `response` | responses of the cluster API, and their errors |
//! | `wording` | names flags instead of request fields in error messages |

pub(crate) mod codeq_profile;
pub(crate) mod dev_cluster;
pub(crate) mod endpoint;
pub(crate) mod event_stream;
mod file_body;
mod operator;
pub(crate) mod profile;
pub(crate) mod response;
pub(crate) mod tokens;
pub(crate) mod wording;
