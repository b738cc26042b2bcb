//! Says at Ctrl-C what continues without the command, such as an operation on the server.
//!
//! SIGINT still ends the process, so that a shell stops its script too. A thread receives the signal, because the
//! command may be blocked in a write. Commands that stop gracefully use `signals` instead.

use std::sync::Once;

use parking_lot::Mutex;
use signal_hook::consts::SIGINT;
use signal_hook::iterator::Signals;
use signal_hook::low_level::emulate_default_handler;

use crate::output;

/// The texts of all notices that exist, oldest first.
static TEXTS: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// A text that Ctrl-C prints while this value exists. Notices must be dropped in the reverse order of their creation.
#[must_use]
pub(crate) struct Notice {
    index: usize,
}

impl Notice {
    pub(crate) fn new(text: String) -> Notice {
        static LISTENER: Once = Once::new();
        LISTENER.call_once(listen);
        let mut texts = TEXTS.lock();
        texts.push(text);
        Notice { index: texts.len() - 1 }
    }

    /// Replaces the text.
    pub(crate) fn set(&self, text: String) {
        TEXTS.lock()[self.index] = text;
    }
}

impl Drop for Notice {
    fn drop(&mut self) {
        TEXTS.lock().truncate(self.index);
    }
}

fn listen() {
    // Without the handler, Ctrl-C ends the process silently.
    let Ok(mut signals) = Signals::new([SIGINT]) else { return };
    std::thread::spawn(move || {
        signals.forever().next();
        // The lock stays until the end, so that the command cannot finish meanwhile.
        let texts = TEXTS.lock();
        output::status_line::clear();
        texts.iter().rev().for_each(|text| output::note(&format!("interrupted: {text}")));
        emulate_default_handler(SIGINT).expect("SIGINT has a default action");
    });
}
