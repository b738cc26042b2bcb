//! A receiver of webhooks that refuses each fourth call.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

use anyhow::Result;

use crate::connections::lock;
use crate::features::tasks::answer_call;

pub(super) struct Receiver {
    pub(super) url: String,
    accepted: Arc<Mutex<BTreeSet<String>>>,
}

impl Receiver {
    pub(super) fn start() -> Result<Receiver> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let receiver = Receiver { url: format!("http://{}/", listener.local_addr()?), accepted: Arc::default() };
        let accepted = receiver.accepted.clone();
        std::thread::spawn(move || {
            for (stream, status) in listener.incoming().flatten().zip([200, 200, 200, 500].into_iter().cycle()) {
                let call = answer_call(&stream, status).ok().filter(|_| status == 200).unwrap_or_default();
                lock(&accepted).extend(call["taskId"].as_str().map(str::to_owned));
            }
        });
        Ok(receiver)
    }

    pub(super) fn has_accepted(&self, task: &str) -> bool {
        lock(&self.accepted).contains(task)
    }
}
