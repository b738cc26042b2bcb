//! Turns the panic of a handler into a failure with its location.
//!
//! Only a panic hook learns the location and can capture the backtrace. The hook of this module calls the previous one,
//! and records nothing outside of handlers.

use std::any::Any;
use std::backtrace::Backtrace;
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, set_hook, take_hook};
use std::sync::Once;

use crate::error_detail::with_backtrace;
use crate::worker::failure::Failure;

thread_local! {
    /// Whether this thread is inside [`catch`].
    static IS_CATCHING: Cell<bool> = const { Cell::new(false) };
    /// The location and the backtrace of the last panic inside [`catch`].
    static ORIGIN: Cell<Option<(String, Backtrace)>> = const { Cell::new(None) };
}

/// Installs the hook, once in a process.
pub(super) fn install_hook() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        let previous = take_hook();
        set_hook(Box::new(move |panic| {
            if let Some(location) = panic.location().filter(|_| IS_CATCHING.get()) {
                ORIGIN.set(Some((location.to_string(), Backtrace::capture())));
            }
            previous(panic);
        }));
    });
}

/// Runs code of the program. A panic becomes a failure that is retried.
pub(super) fn catch<T>(code: impl FnOnce() -> T) -> Result<T, Failure> {
    let was_catching = IS_CATCHING.replace(true);
    let returned = catch_unwind(AssertUnwindSafe(code));
    IS_CATCHING.set(was_catching);
    let origin = ORIGIN.take();
    returned.map_err(|panic| failure(&*panic, origin))
}

/// `origin` is absent if the program has replaced the hook, or has resumed the panic of another thread.
fn failure(panic: &(dyn Any + Send), origin: Option<(String, Backtrace)>) -> Failure {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no message");
    let stack = match origin {
        Some((location, backtrace)) => with_backtrace(format!("panicked at {location}:\n{text}"), &backtrace),
        None => format!("panicked:\n{text}"),
    };
    Failure::retry(format!("the handler panicked: {text}")).with_type("panic").with_stack(&stack)
}
