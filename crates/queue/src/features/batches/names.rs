//! The names of the tasks of a batch. The children of each task have a scope of their own, within that of the task.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::features::batches::part::Part;
use crate::types::batch_limits::SCOPES_MAX;
use crate::types::batches::{PartRun, Standing};

/// The run that has added a task. `None` is the outermost scope, that of the producer.
pub(super) type Scope = Option<PartRun>;

/// The numbers of the named tasks that are not superseded.
#[derive(Default)]
pub(super) struct Names(BTreeMap<(Arc<str>, Scope), u32>);

impl Names {
    pub(super) fn insert(&mut self, number: u32, part: &Part) {
        if !part.name.is_empty() && part.tracking.standing != Standing::Superseded {
            self.0.insert((part.name.clone(), part.tracking.parent), number);
        }
    }

    pub(super) fn remove(&mut self, part: &Part) {
        self.0.remove(&(part.name.clone(), part.tracking.parent));
    }

    pub(super) fn is_taken(&self, name: &Arc<str>, scope: Scope) -> bool {
        self.0.contains_key(&(name.clone(), scope))
    }

    /// Returns the only task with this name, or else the one in the innermost scope around `scope`.
    pub(super) fn find(&self, name: &str, scope: Scope, parts: &[Part]) -> Option<u32> {
        let name: Arc<str> = name.into();
        let first: (Arc<str>, Scope) = (name.clone(), None);
        let mut all = self.0.range(first..).take_while(|((known, _), _)| *known == name);
        let (_, only) = all.next()?;
        if all.next().is_none() {
            return Some(*only);
        }
        let around = |scope: &Scope| scope.map(|adder| parts[adder.number as usize].tracking.parent);
        let mut scopes = std::iter::successors(Some(scope), around).take(SCOPES_MAX + 1);
        scopes.find_map(|scope| self.0.get(&(name.clone(), scope)).copied())
    }
}

#[cfg(test)]
mod tests {
    use base::ShardId;

    use super::*;
    use crate::features::batches::part::Stage;

    /// Goal: in a chain of tasks, each added by the one before it, an ambiguous name is found up to the limit.
    #[test]
    fn the_search_for_an_ambiguous_name_is_bounded() {
        let scope = |number| Some(PartRun { number, run: 0 });
        let (mut names, mut parts, last) = (Names::default(), Vec::new(), SCOPES_MAX as u32 + 1);
        for number in 0..=last {
            let name = ["twice", "twice", "once"].get(number as usize).copied().unwrap_or_default();
            let mut part = Part { name: name.into(), ..Part::new(ShardId(0), Stage::Started) };
            part.tracking.parent = number.checked_sub(1).and_then(scope);
            names.insert(number, &part);
            parts.push(part);
        }
        let found = [None, scope(last - 1), scope(last)].map(|scope| names.find("twice", scope, &parts));
        assert_eq!(found, [Some(0), Some(1), None]);
        assert_eq!((names.find("once", None, &parts), names.find("other", None, &parts)), (Some(2), None));
    }
}
