//! Checks the health every few seconds, and shows the causes in the log, in `/readyz` and as `semel_health_causes`.
//!
//! It has a thread and a runtime of its own: a write to a disk that hangs blocks the broker's, and that is to be logged too.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use semel_proto::v1::{CheckHealthRequest, HealthCause, HealthSeverity};
use semel_runtime::{
    critical,
    health::{Component, Health, Reporter},
    metrics::{IntGaugeVec, Registry},
};
use tokio::{sync::oneshot, time::MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use crate::health::{
    causes::diagnose,
    kind,
    probe::{HealthCheck, Prober, Scope},
};

/// Between the starts of two checks.
const INTERVAL: Duration = Duration::from_secs(2);
/// A check looks at every partition of the cluster: with many, it waits so long for each, up to [`INTERVAL_MAX`].
const PER_PARTITION: Duration = Duration::from_micros(500);
const INTERVAL_MAX: Duration = Duration::from_secs(15);
/// How long the stop waits for an inspection of a disk.
const STOP_GRACE: Duration = Duration::from_secs(1);

/// Monitors until `stop`, or until the future is dropped.
pub fn monitor(
    check: Arc<HealthCheck>,
    registry: &Registry,
    health: &Health,
    stop: &CancellationToken,
) -> impl Future<Output = ()> + use<> {
    let monitor = Monitor::new(registry, health);
    let stop = stop.child_token();
    async move {
        let _stops = stop.clone().drop_guard();
        let (running, ended) = oneshot::channel::<()>();
        let spawned = std::thread::Builder::new().name("health".to_owned()).spawn(move || {
            match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => {
                    runtime.block_on(
                        stop.run_until_cancelled(Box::pin(critical::task("health", monitor.watch(check)))),
                    );
                    runtime.shutdown_timeout(STOP_GRACE);
                }
                Err(error) => tracing::error!(%error, "cannot start the health monitor"),
            }
            drop(running);
        });
        match spawned {
            Ok(_) => drop(ended.await),
            Err(error) => tracing::error!(%error, "cannot start the health monitor"),
        }
    }
}

struct Monitor {
    health: Health,
    reporter: Reporter,
    gauge: IntGaugeVec,
    /// The causes of the last check by kind and subject, each with whether it was logged.
    seen: BTreeMap<(String, String), bool>,
}

impl Monitor {
    fn new(registry: &Registry, health: &Health) -> Self {
        let help = "Health problems that this broker detects, by the cause names of `semel cluster health`";
        let gauge = registry.gauge_vec("health_causes", help, &["cause"]);
        let mut monitor = Self {
            health: health.clone(),
            reporter: health.component("health"),
            gauge,
            seen: BTreeMap::new(),
        };
        monitor.show(Vec::new());
        monitor
    }

    async fn watch(mut self, check: Arc<HealthCheck>) {
        let (prober, thresholds) = (Prober::default(), CheckHealthRequest::default().into());
        let mut ticks = tokio::time::interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let facts = prober.gather(&check, Scope::Monitor).await;
            // A broker that hands its partitions over is no fault.
            if !self.health.snapshot().stopping {
                self.show(diagnose(&facts, &thresholds).causes);
            }
            let spaced = PER_PARTITION
                .saturating_mul(u32::try_from(facts.image.partition_count()).unwrap_or(u32::MAX));
            if spaced > INTERVAL {
                ticks.reset_after(spaced.min(INTERVAL_MAX));
            }
        }
    }

    /// A cause counts from the second check in a row that finds it: elections and moves of shards end sooner.
    fn show(&mut self, mut causes: Vec<HealthCause>) {
        let mut before = std::mem::take(&mut self.seen);
        causes.retain(|cause| {
            let key = (cause.kind.clone(), cause.subject.clone());
            let was_logged = before.remove(&key);
            if was_logged == Some(false) {
                log_begin(cause);
            }
            *self.seen.entry(key).or_insert(was_logged.is_some())
        });
        for ((cause, subject), _) in before.into_iter().filter(|(_, was_logged)| *was_logged) {
            tracing::info!(cause, subject, "resolved");
        }
        for kind in kind::ALL {
            let count = causes.iter().filter(|cause| cause.kind == kind.name).count();
            self.gauge.with_label_values(&[kind.name]).set(i64::try_from(count).unwrap_or(i64::MAX));
        }
        // Never unready: all brokers see the cluster's causes at once, and Kubernetes would take them all out of service.
        let names: Vec<_> =
            causes.iter().map(|cause| format!("{} ({})", cause.kind, cause.subject)).collect();
        self.reporter.set(if names.is_empty() {
            Component::Ready
        } else {
            Component::Impaired(names.join(", "))
        });
    }
}

fn log_begin(one: &HealthCause) {
    let HealthCause { kind: cause, subject, message, remedy, .. } = one;
    let affected_count = Some(one.affected_count).filter(|count| *count > 0);
    let affected = affected_count.map(|_| one.affected.join(","));
    if one.severity() == HealthSeverity::Critical {
        tracing::error!(cause, subject, affected, affected_count, remedy, "{message}");
    } else {
        tracing::warn!(cause, subject, affected, affected_count, remedy, "{message}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_shows_from_its_second_check_and_leaves_the_broker_ready() {
        let (registry, health) = (Registry::new(), Health::new());
        let mut monitor = Monitor::new(&registry, &health);
        let cause = HealthCause { kind: "no_quorum".into(), subject: "cluster".into(), ..Default::default() };
        for (is_found, is_shown) in
            [(true, false), (false, false), (true, false), (true, true), (true, true), (false, false)]
        {
            monitor.show(is_found.then(|| cause.clone()).into_iter().collect());
            let report = if is_shown { "health: ready, but no_quorum (cluster)\n" } else { "" };
            assert_eq!(health.snapshot().report(), report);
            assert!(health.snapshot().is_ready());
            let series = format!("semel_health_causes{{cause=\"no_quorum\"}} {}", u8::from(is_shown));
            assert!(registry.encode().contains(&series));
        }
    }
}
