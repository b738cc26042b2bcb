//! The orders to drain a worker's process.
//!
//! An order is not in the Raft log. Each node writes all orders that it knows at the start of its health reports, and
//! adopts those of the others. An order therefore also reaches a node that was away, and lasts until it expires or all
//! nodes restart together.

use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::clock::now;

/// Maximum number of orders. Beyond it, the oldest one ends.
const ORDERS_MAX: usize = 1_000;

/// Time for which an order lasts, in milliseconds. A process learns of it only when it has a free slot.
const LASTS_MS: u64 = 24 * 3_600_000;

/// The start of an order's line in a health report.
const PREFIX: &[u8] = b"drain ";

/// One start of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Run<'a> {
    /// See [`super::Profile::run`].
    pub id: &'a str,
    /// The name of the process.
    pub instance: &'a str,
    /// The tenant.
    pub tenant: &'a str,
}

/// The orders that this node knows, sorted by their runs.
#[derive(Debug, Default)]
pub struct Drains(watch::Sender<Vec<Order>>);

#[derive(Debug, Serialize, Deserialize)]
struct Order {
    tenant: String,
    instance: String,
    run: String,
    /// The end of the order, in milliseconds since the Unix epoch.
    until: u64,
}

impl Order {
    fn run(&self) -> Run<'_> {
        Run { id: &self.run, instance: &self.instance, tenant: &self.tenant }
    }

    /// The order with the lowest rank ends first. All nodes agree on it, so none returns an order that another ended.
    fn rank(&self) -> (u64, Run<'_>) {
        (self.until, self.run())
    }
}

impl Drains {
    /// Orders a run to drain.
    pub fn order(&self, Run { id, instance, tenant }: Run<'_>) {
        self.add(Order { tenant: tenant.into(), instance: instance.into(), run: id.into(), until: now() + LASTS_MS });
    }

    /// Whether a run has an order.
    pub fn has(&self, run: Run<'_>) -> bool {
        !run.id.is_empty() && contains(&self.0.borrow(), run)
    }

    /// Waits until a run has an order.
    pub async fn ordered(&self, run: Run<'_>) {
        if run.id.is_empty() {
            return std::future::pending().await;
        }
        // The sender is in `self`.
        let _ = self.0.subscribe().wait_for(|orders| contains(orders, run)).await;
    }

    /// Adopts the orders in the health report of another member.
    pub fn adopt(&self, notes: &[u8]) {
        let lines = notes.split(|byte| *byte == b'\n').map_while(|line| line.strip_prefix(PREFIX));
        lines.filter_map(|line| serde_json::from_slice(line).ok()).for_each(|order| self.add(order));
    }

    /// Returns the orders as the start of a health report, and forgets those that have expired.
    pub(super) fn notes(&self) -> Vec<u8> {
        let now = now();
        self.0.send_if_modified(|orders| {
            orders.retain(|order| now < order.until);
            false
        });
        let mut notes = Vec::new();
        for order in &*self.0.borrow() {
            notes.extend(PREFIX);
            serde_json::to_writer(&mut notes, order).expect("an order consists of text and numbers");
            notes.push(b'\n');
        }
        notes
    }

    /// Only a new order wakes the waiting claims.
    fn add(&self, order: Order) {
        if order.until > now() {
            self.0.send_if_modified(|orders| insert(orders, order));
        }
    }
}

fn find(orders: &[Order], run: Run<'_>) -> Result<usize, usize> {
    orders.binary_search_by(|order| order.run().cmp(&run))
}

fn contains(orders: &[Order], run: Run<'_>) -> bool {
    find(orders, run).is_ok_and(|place| now() < orders[place].until)
}

/// Adds an order, or renews it. Returns whether anything has changed.
fn insert(orders: &mut Vec<Order>, order: Order) -> bool {
    let place = match find(orders, order.run()) {
        Ok(place) if orders[place].until >= order.until => return false,
        Ok(place) => {
            orders[place] = order;
            return true;
        }
        Err(place) => place,
    };
    orders.insert(place, order);
    if orders.len() <= ORDERS_MAX {
        return true;
    }
    let oldest = (0..orders.len()).min_by_key(|place| orders[*place].rank()).expect("there are orders");
    let Order { tenant, instance, until, .. } = orders.remove(oldest);
    if oldest != place && now() < until {
        tracing::info!(
            event = "worker.drain.ended",
            tenant,
            instance,
            "the order to drain {instance} ends early, because a node keeps only the latest {ORDERS_MAX} orders"
        );
    }
    oldest != place
}

#[cfg(test)]
mod tests {
    use super::*;

    const RUN: Run<'_> = Run { id: "5f3a9c01", instance: "web:7", tenant: "acme" };

    fn order(instance: &str, until: u64) -> Order {
        Order { tenant: RUN.tenant.into(), instance: instance.into(), run: RUN.id.into(), until }
    }

    /// Goal: an order passes from node to node, and concerns only its run.
    #[test]
    fn a_node_repeats_the_orders_that_it_hears() {
        let [first, second, third] = [(); 3].map(|()| Drains::default());
        first.order(RUN);
        second.adopt(&[b"drain damaged\n", &*first.notes(), b"[\"a worker\"]\n"].concat());
        third.adopt(&second.notes());
        assert!(third.has(RUN));
        for other in [Run { id: "5f3a9c02", ..RUN }, Run { instance: "web:8", ..RUN }, Run { tenant: "b", ..RUN }] {
            assert!(!third.has(other), "{other:?}");
        }
        assert_eq!(third.notes(), first.notes(), "the end does not move");
    }

    #[test]
    fn an_order_expires() {
        let drains = Drains(watch::Sender::new(vec![order(RUN.instance, now() - 1)]));
        assert!(!drains.has(RUN));
        drains.add(order("other", now() - 1));
        assert_eq!(drains.notes(), b"");
    }

    /// Goal: the oldest order makes room for a new one, and does not return from another node.
    #[test]
    fn the_number_of_orders_is_limited() {
        let (drains, later) = (Drains::default(), now() + LASTS_MS);
        drains.add(order(RUN.instance, later));
        let outdated = drains.notes();
        (1..=ORDERS_MAX as u64).for_each(|number| drains.add(order(&format!("host:{number}"), later + number)));
        drains.adopt(&outdated);
        assert_eq!((drains.0.borrow().len(), drains.has(RUN)), (ORDERS_MAX, false));
        assert!(drains.has(Run { instance: "host:1", ..RUN }));
    }
}
