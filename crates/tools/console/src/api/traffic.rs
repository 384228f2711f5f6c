//! The points of the live charts, from the differences between the brokers' running totals.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use axum::{Json, extract::State};
use semel_client::v1::DescribeTrafficResponse as Totals;
use serde::Serialize;
use serde_json::json;

use crate::{error::Reply, extract::Caller, state::Shared};

/// Of any chart.
pub(super) const POINTS_MAX: usize = 300;
/// A little less than the second after which a page asks again.
pub(super) const POINT_INTERVAL_MIN: Duration = Duration::from_millis(900);

/// What one session has seen of the traffic.
#[derive(Debug, Default)]
pub(crate) struct TrafficHistory {
    /// By the brokers' addresses, with the monotonic time of the reading.
    last: Option<(Duration, BTreeMap<String, Totals>)>,
    points: VecDeque<Point>,
}

#[derive(Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
struct Point {
    time: i64,
    records_in: f64,
    bytes_in: f64,
    bytes_out: f64,
    produce_p50_ms: Option<f64>,
    produce_p99_ms: Option<f64>,
}

pub(crate) async fn points(State(shared): State<Arc<Shared>>, Caller(session): Caller) -> Reply {
    if session.traffic.lock().is_due(shared.monotonic()) {
        let (mut totals, mut failure) = (BTreeMap::new(), None);
        for node in session.cluster.inspector().traffic().await {
            match node.result {
                Ok(one) => drop(totals.insert(node.address, one)),
                Err(error) => failure = Some(error),
            }
        }
        if totals.is_empty() {
            // Without a failure no broker is known, and this call says why.
            failure.map_or(Ok(()), Err)?;
            session.cluster.admin().describe_cluster().await?;
        }
        session.traffic.lock().add(shared.monotonic(), session.cluster.now().get(), totals);
    }
    Ok(Json(json!({"points": session.traffic.lock().points})))
}

impl TrafficHistory {
    fn is_due(&self, now: Duration) -> bool {
        self.last.as_ref().is_none_or(|(at, _)| now >= *at + POINT_INTERVAL_MIN)
    }

    fn add(&mut self, now: Duration, time: i64, totals: BTreeMap<String, Totals>) {
        if !self.is_due(now) {
            return;
        }
        if let Some((at, before)) = &self.last {
            if self.points.len() == POINTS_MAX {
                self.points.pop_front();
            }
            self.points.push_back(Point { time, ..point(before, &totals, now - *at) });
        }
        self.last = Some((now, totals));
    }
}

fn point(before: &BTreeMap<String, Totals>, after: &BTreeMap<String, Totals>, span: Duration) -> Point {
    // A broker that is new, or has restarted, counts from its next reading on.
    let pairs = after.iter().filter_map(|(address, after)| Some((before.get(address)?, after)));
    let pairs: Vec<_> = pairs
        .filter(|(before, after)| before.bytes_in <= after.bytes_in && before.bytes_out <= after.bytes_out)
        .collect();
    let grown = |total: &dyn Fn(&Totals) -> u64| -> f64 {
        pairs.iter().map(|(before, after)| total(after).saturating_sub(total(before))).sum::<u64>() as f64
    };
    let bounds = pairs
        .iter()
        .take(1)
        .flat_map(|(_, after)| &after.produce_latency)
        .map(|bucket| bucket.upper_bound_seconds);
    let up_to = |totals: &Totals, bound: f64| {
        totals
            .produce_latency
            .iter()
            .rfind(|bucket| bucket.upper_bound_seconds <= bound)
            .map_or(0, |bucket| bucket.count)
    };
    let buckets: Vec<_> =
        bounds.map(|bound| (bound * 1000.0, grown(&|totals| up_to(totals, bound)))).collect();
    let count = grown(&|totals| totals.produce_count);
    Point {
        time: 0,
        records_in: grown(&|totals| totals.records_in) / span.as_secs_f64(),
        bytes_in: grown(&|totals| totals.bytes_in) / span.as_secs_f64(),
        bytes_out: grown(&|totals| totals.bytes_out) / span.as_secs_f64(),
        produce_p50_ms: quantile(&buckets, 0.5 * count),
        produce_p99_ms: quantile(&buckets, 0.99 * count),
    }
}

/// The value of that rank in cumulative `(upper bound, count)` buckets, interpolated as Prometheus does; beyond them, the last bound.
fn quantile(buckets: &[(f64, f64)], rank: f64) -> Option<f64> {
    if rank <= 0.0 {
        return None;
    }
    let (mut lower, mut below) = (0.0, 0.0);
    for &(upper, count) in buckets {
        if count >= rank {
            return Some(lower + (upper - lower) * (rank - below) / (count - below));
        }
        (lower, below) = (upper, count);
    }
    buckets.last().map(|(upper, _)| *upper)
}

#[cfg(test)]
mod tests {
    use semel_client::v1::describe_traffic_response::Bucket;

    use super::*;

    fn totals(records: u64, fast: u64, all: u64) -> Totals {
        let produce_latency = [(0.001, fast), (0.003, all)]
            .map(|(upper_bound_seconds, count)| Bucket { upper_bound_seconds, count });
        Totals {
            records_in: records,
            bytes_in: 10 * records,
            bytes_out: 0,
            produce_latency: produce_latency.into(),
            produce_count: all,
        }
    }

    #[test]
    fn a_point_has_the_growth_of_the_brokers_that_kept_running() {
        let reading = |all: [Totals; 2]| ["a", "b"].map(str::to_owned).into_iter().zip(all).collect();
        let before = reading([totals(100, 7, 7), totals(900, 5, 5)]);
        let after = reading([totals(300, 7, 107), totals(1, 1, 1)]);
        let found = point(&before, &after, Duration::from_secs(2));
        assert_eq!((found.records_in, found.bytes_in, found.produce_p50_ms), (100.0, 1000.0, Some(2.0)));
        assert_eq!(point(&after, &after, Duration::from_secs(1)), Point::default());
    }
}
