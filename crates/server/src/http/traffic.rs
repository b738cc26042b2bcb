//! Counts HTTP requests by route and status, and measures their duration.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::Histogram;
use parking_lot::Mutex;

use crate::families;
use crate::http::routes::ALL;
use crate::metrics::{head, histogram_of, line};

/// The requests of a server: an entry for each row of the table of routes, and a last one for requests without a route.
pub(crate) struct Traffic(Vec<OfRoute>);

struct OfRoute {
    statuses: Mutex<BTreeMap<u16, u64>>,
    time: Histogram,
}

impl Default for Traffic {
    fn default() -> Traffic {
        let empty = || OfRoute { statuses: Mutex::default(), time: Histogram::of_durations() };
        Traffic((0..=ALL.len()).map(|_| empty()).collect())
    }
}

impl Traffic {
    /// Counts a request. `row`: its row in the table of routes, if a route has its path and method.
    pub(crate) fn record(&self, row: Option<usize>, status: u16, took: Duration) {
        let route = &self.0[row.unwrap_or(ALL.len())];
        *route.statuses.lock().entry(status).or_default() += 1;
        route.time.record_duration(took);
    }

    /// Writes the metrics of all routes that have had requests.
    pub(crate) fn render(&self, out: &mut String) {
        let names = ALL.iter().map(|row| [row.path, row.method.as_str()]).chain([["other", "other"]]);
        let routes: Vec<([&str; 2], &OfRoute)> =
            names.zip(&self.0).filter(|(_, route)| route.time.totals().0 > 0).collect();
        head(out, &families::HTTP_REQUESTS);
        for ([path, method], route) in &routes {
            for (status, count) in route.statuses.lock().iter() {
                line(out, &families::HTTP_REQUESTS, &[path, method, &status.to_string()], *count as f64);
            }
        }
        head(out, &families::HTTP_TIME);
        for (names, route) in &routes {
            histogram_of(out, &families::HTTP_TIME, names, &route.time, &|micros| micros as f64 / 1e6);
        }
    }
}
