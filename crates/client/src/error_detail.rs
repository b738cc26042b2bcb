//! The type and the stack of the error that ended an attempt.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::panic::Location;

/// The server's limit for the type of an error, in bytes.
const TYPE_BYTES_MAX: usize = 256;
/// The server's limit for a stack, in bytes.
const STACK_BYTES_MAX: usize = 32 << 10;
/// Room for the line that replaces the middle of a longer stack.
const GAP_BYTES_MAX: usize = 64;

/// What an error has besides its message. Both texts are within the server's limits, and may be empty.
#[derive(Clone, Debug, Default)]
pub(crate) struct ErrorDetail {
    error_type: String,
    stack: String,
}

impl ErrorDetail {
    /// Describes an error value that was noticed at `place`: its sources, and a backtrace if `RUST_BACKTRACE` is set.
    pub(crate) fn of_error<E: std::error::Error>(error: &E, place: &Location<'_>) -> ErrorDetail {
        let mut stack = format!("{error}\n    at {place}");
        for (number, source) in std::iter::successors(error.source(), |source| source.source()).enumerate() {
            let heading = if number == 0 { "\n\nCaused by:" } else { "" };
            stack += &format!("{heading}\n    {number}: {source}");
        }
        ErrorDetail::of_type(std::any::type_name::<E>()).with_stack(&with_backtrace(stack, &Backtrace::capture()))
    }

    pub(crate) fn of_type(name: &str) -> ErrorDetail {
        ErrorDetail::default().with_type(name)
    }

    pub(crate) fn with_type(self, name: &str) -> ErrorDetail {
        ErrorDetail { error_type: name[..name.floor_char_boundary(TYPE_BYTES_MAX)].into(), ..self }
    }

    /// Omits the middle of a stack that is too long.
    pub(crate) fn with_stack(self, stack: &str) -> ErrorDetail {
        if stack.len() <= STACK_BYTES_MAX {
            return ErrorDetail { stack: stack.into(), ..self };
        }
        let half = (STACK_BYTES_MAX - GAP_BYTES_MAX) / 2;
        let (head, tail) = (stack.floor_char_boundary(half), stack.ceil_char_boundary(stack.len() - half));
        let stack = format!("{}\n... {} bytes are missing ...\n{}", &stack[..head], tail - head, &stack[tail..]);
        ErrorDetail { stack, ..self }
    }

    pub(crate) fn error_type(&self) -> &str {
        &self.error_type
    }

    pub(crate) fn stack(&self) -> &str {
        &self.stack
    }
}

/// Appends `backtrace` if it was captured.
pub(crate) fn with_backtrace(stack: String, backtrace: &Backtrace) -> String {
    match backtrace.status() {
        BacktraceStatus::Captured => format!("{stack}\n\nStack backtrace:\n{backtrace}"),
        _ => stack,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_stack_keeps_both_ends() {
        let fits = "x".repeat(STACK_BYTES_MAX);
        assert_eq!(ErrorDetail::default().with_stack(&fits).stack, fits);
        let long = format!("first{}last", "€".repeat(STACK_BYTES_MAX));
        let detail = ErrorDetail::of_type(&"€".repeat(100)).with_stack(&long);
        let [head, gap, tail] = *detail.stack.lines().collect::<Vec<_>>() else { panic!("{detail:?}") };
        assert!(head.starts_with("first") && tail.ends_with("last") && detail.stack.len() <= STACK_BYTES_MAX);
        assert_eq!(gap, format!("... {} bytes are missing ...", long.len() - head.len() - tail.len()));
        assert_eq!(detail.error_type, "€".repeat(85));
    }
}
