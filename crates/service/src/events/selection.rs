//! Selects the events that a client receives.

use std::collections::BTreeSet;

use api::ApiResult;
use auth::{Action, Principal};
use config::settings::Names;
use queue::events::{Body, Event};

use crate::events::event::{is_name, name_of};
use crate::filter::{bad, put};

/// The queues and the types of events that a client requests.
pub struct EventFilter {
    names: Names,
    commands: Option<BTreeSet<String>>,
    types: Option<BTreeSet<String>>,
}

impl EventFilter {
    pub(super) fn new(names: Names) -> EventFilter {
        EventFilter { names, commands: None, types: None }
    }

    /// Adds a queue. A filter without any selects all.
    pub fn add_queue(&mut self, command: &str) -> ApiResult<()> {
        put(&mut self.commands, "command", self.names.check(command)?.to_owned())
    }

    /// Adds a type of events. A filter without any selects all.
    pub fn add_type(&mut self, name: &str) -> ApiResult<()> {
        if !is_name(name) {
            return Err(bad("type", name, "an event type such as task.completed"));
        }
        put(&mut self.types, "type", name.to_owned())
    }
}

/// The events that a client requests and may see.
pub(super) struct Selection {
    pub(super) principal: Principal,
    /// `None` selects all queues.
    pub(super) commands: Option<BTreeSet<String>>,
    /// `None` selects all event types.
    types: Option<BTreeSet<String>>,
}

impl Selection {
    pub(super) fn new(principal: &Principal, filter: EventFilter) -> Selection {
        Selection {
            principal: principal.clone(),
            commands: principal.narrow(Action::List, filter.commands),
            types: filter.types,
        }
    }

    pub(super) fn includes(&self, event: &Event<'_>) -> bool {
        let is_in_scope = || match event.body {
            Body::Started(_) | Body::Progress(_) | Body::Ended(_) => {
                self.commands.is_none() && self.principal.may(Action::Inspect)
            }
            _ => self.commands.as_ref().is_none_or(|commands| commands.contains(event.command)),
        };
        *self.principal.tenant == *event.tenant
            && is_in_scope()
            && self.types.as_ref().is_none_or(|types| types.contains(&name_of(event)))
    }
}
