//! What the operator learns about the settings: refusals and notices.

use std::fmt;

/// Invalid settings, with one message per problem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused(pub Vec<String>);

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join("\n"))
    }
}

impl std::error::Error for Refused {}

/// A notice for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// Whether this is a warning.
    pub is_warning: bool,
    /// Whether this prevents the start, except in a demonstration.
    pub is_weakness: bool,
    /// Text in one line.
    pub text: String,
}

impl Notice {
    pub(crate) fn info(text: impl Into<String>) -> Notice {
        Notice { is_warning: false, is_weakness: false, text: text.into() }
    }

    pub(crate) fn warning(text: impl Into<String>) -> Notice {
        Notice { is_warning: true, is_weakness: false, text: text.into() }
    }

    /// A way in for strangers.
    pub(crate) fn weakness(text: impl Into<String>) -> Notice {
        Notice { is_warning: false, is_weakness: true, text: text.into() }
    }
}
