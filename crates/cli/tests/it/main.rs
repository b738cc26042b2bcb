//! End-to-end tests with real processes and free ports. Tests wait for log lines, not for fixed times.

mod alarms;
mod backup;
mod bundle;
#[expect(dead_code, reason = "the tests of the server use all of it")]
#[path = "../../../server/tests/it/call.rs"]
mod call;
mod cluster;
mod codeq;
mod config;
mod credentials;
mod damage;
mod dev;
mod events;
mod fields;
mod followers;
mod forming;
mod investigation;
mod leaving;
mod many;
mod moving;
mod operate;
mod other_names;
mod other_versions;
mod output;
mod process;
mod released;
mod resources;
mod rights;
mod roles;
mod secret_change;
mod serve;
mod streams;
mod task;
mod tenants;
mod terminal;
mod test_server;
mod tls;
mod tokens;
mod top;
mod vocabulary;
mod waiting;
mod webhooks;
mod worker;
mod worker_processes;
mod worker_url;
mod workflows;
