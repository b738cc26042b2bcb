//! The properties that most waiting tasks do not have. Rows and views show the producer's options and the workers'
//! reports as one [`TaskMetadata`]; memory keeps them apart, so that a report copies nothing else.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;

use crate::format::history::History;
use crate::state::packed::{Field, Packed};
use crate::types::failure::StoredDetails;
use crate::types::logs::Logs;
use crate::types::options::{Progress, TaskMetadata, pair_bytes};

#[derive(Clone, Default)]
pub(crate) struct Extras {
    pub(crate) packed: Packed,
    pub(crate) history: History,
    reports: Option<Box<Reports>>,
}

/// What attempts add to a task. The fields are those of [`TaskMetadata`].
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Reports {
    pub(crate) progress: Option<Progress>,
    pub(crate) error: Option<Box<StoredDetails>>,
    pub(crate) saved: BTreeMap<Box<str>, Box<str>>,
    pub(crate) logs: Option<Box<Logs>>,
    /// The reason why the worker was asked to stop. It is no option.
    pub(crate) cancel_reason: Arc<str>,
}

impl Extras {
    pub(crate) fn new(texts: &[(Field, &str)], mut options: Option<TaskMetadata>, history: History) -> Extras {
        let reports = options.as_mut().map(|TaskMetadata { progress, error, saved, logs, .. }| Reports {
            progress: take(progress),
            error: take(error),
            saved: take(saved),
            logs: take(logs),
            cancel_reason: Arc::default(),
        });
        let reports = reports.filter(|reports| *reports != Reports::default()).map(Box::new);
        Extras { packed: Packed::new(texts, options), history, reports }
    }

    /// Returns the value to store: `None` if nothing is set.
    pub(crate) fn stored(self) -> Option<Box<Extras>> {
        (self.packed.len() > 0 || !self.history.is_empty() || self.reports.is_some()).then(|| Box::new(self))
    }

    pub(crate) fn reports(&self) -> Option<&Reports> {
        self.reports.as_deref()
    }

    pub(crate) fn change_reports(&mut self, change: impl FnOnce(&mut Reports)) {
        change(self.reports.get_or_insert_default());
        self.reports.take_if(|reports| **reports == Reports::default());
    }

    /// Returns a copy of the options and the reports.
    pub(crate) fn options(&self) -> Option<Arc<TaskMetadata>> {
        let options = self.packed.options();
        let Some(Reports { progress, error, saved, logs, .. }) = self.reports().cloned() else {
            return options.map(Arc::new);
        };
        TaskMetadata { progress, error, saved, logs, ..options.unwrap_or_default() }.stored()
    }

    /// Returns the length of the texts that a worker receives. It limits claims, so it must not change.
    pub(crate) fn text_bytes(&self) -> usize {
        let texts = [Field::Webhook, Field::IdempotencyKey, Field::LastError].map(|field| self.packed.get(field));
        let options = self.packed.number(Field::OptionBytes).unwrap_or(0) as usize;
        texts.into_iter().flatten().map(<[u8]>::len).sum::<usize>() + options + self.report_bytes()
    }

    /// Returns the size of all contents, in bytes.
    pub(crate) fn size(&self) -> usize {
        self.packed.len() + self.history.bytes().len() + self.report_bytes()
    }

    fn report_bytes(&self) -> usize {
        let Some(Reports { progress, error, saved, logs, .. }) = self.reports() else { return 0 };
        let error = error.as_deref().map(StoredDetails::borrowed).unwrap_or_default();
        let progress = progress.as_ref().map_or(0, |progress| progress.text.len());
        progress + error.kind.len() + error.stack.len() + pair_bytes(saved) + logs.as_deref().map_or(0, Logs::size)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extras(members: &str) -> (Extras, Option<Arc<TaskMetadata>>) {
        let options = TaskMetadata::from_json(&format!("{{{members}}}")).unwrap();
        (Extras::new(&[], options.as_deref().cloned(), History::default()), options)
    }

    /// Goal: each option, alone and with all others, returns with its value and its size, also after a text changes.
    #[test]
    fn options_survive_packing() {
        let members = [
            r#""traceParent":"""#,
            r#""traceState":"a=b""#,
            r#""payloadEncoding":"text""#,
            r#""retry":{"base":5}"#,
            r#""expiresAt":18446744073709551615"#,
            r#""attemptTimeout":0"#,
            r#""labels":{"":"","ä":"\u0000"}"#,
            r#""progress":{"percent":3,"text":"begun"}"#,
            r#""idempotencyMode":"replace""#,
            r#""orderingKey":"o""#,
            r#""fairnessKey":"f""#,
            r#""batch":{"id":"b","dependsOn":[{"name":"n","taskId":"t","result":"[1]"}]}"#,
            r#""error":{"type":"E","stack":"at"}"#,
            r#""saved":{"step":"1"}"#,
            r#""logs":{"dropped":2}"#,
        ];
        for members in members.into_iter().chain(["", r#""idempotencyMode":"untilEnded""#, &members.join(",")]) {
            let (mut extras, options) = extras(members);
            extras.packed.set_text(Field::LastError, "first");
            extras.packed.set_text(Field::LastError, "last");
            assert_eq!((extras.options(), extras.packed.text(Field::LastError)), (options.clone(), Some("last")));
            assert_eq!(extras.text_bytes(), options.map_or(0, |options| options.size()) + 4, "{members}");
        }
    }

    #[test]
    fn a_label_costs_at_most_100_bytes_beyond_its_text() {
        let (extras, _) = extras(r#""labels":{"customer":"123456"}"#);
        let allocated = [size_of::<Extras>(), extras.size()].map(|bytes| bytes.next_multiple_of(16));
        assert!(allocated.iter().sum::<usize>() <= 14 + 100 && extras.reports.is_none(), "{allocated:?}");
    }
}
