//! Selects the events that a client receives.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::ApiResult;
use auth::Principal;
use config::settings::Names;
use queue::events::{Body, Event};

use crate::events::event::{is_name, name_of};
use crate::filter::{bad, put, visible_queues};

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
    tenant: Arc<str>,
    /// `None` selects all queues.
    pub(super) commands: Option<BTreeSet<String>>,
    /// `None` selects all event types.
    types: Option<BTreeSet<String>>,
    /// Only administrators receive the events of operations on many tasks.
    is_admin: bool,
    pub(super) reads_payloads: bool,
}

impl Selection {
    pub(super) fn new(principal: &Principal, filter: EventFilter) -> Selection {
        Selection {
            tenant: principal.tenant.clone(),
            commands: visible_queues(filter.commands, &principal.event_types),
            types: filter.types,
            is_admin: principal.is_admin || principal.read_only.is_some(),
            reads_payloads: principal.reads_payloads(),
        }
    }

    pub(super) fn includes(&self, event: &Event<'_>) -> bool {
        let is_in_scope = || match event.body {
            Body::Started(_) | Body::Progress(_) | Body::Ended(_) => self.is_admin && self.commands.is_none(),
            _ => self.commands.as_ref().is_none_or(|commands| commands.contains(event.command)),
        };
        *self.tenant == *event.tenant
            && is_in_scope()
            && self.types.as_ref().is_none_or(|types| types.contains(&name_of(event)))
    }
}
