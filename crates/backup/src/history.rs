//! Cuts whose metadata the cluster no longer has: it was recovered since, or all its disks were reset to a copy.

use semel_metadata::{
    ClusterImage,
    config::{
        StaticConfigs,
        broker::{SEMEL_BACKUP_INTERVAL_MS, SEMEL_BACKUP_RETENTION_MS},
        resolve_broker,
    },
    history::{Lineage, Seen, lineage},
};
use semel_model::BrokerId;

/// Whether `current` has all the changes of a cut's `saved` metadata. If not, the cluster may have given the cut's epochs and offsets to
/// other records. `None` for the moment until a new controller's leadership is recorded.
#[must_use]
pub fn continues(current: &ClusterImage, saved: &ClusterImage) -> Option<bool> {
    let leadership = saved.history().last_leadership().map_or(0, |last| last.id);
    let seen = Seen { index: saved.index(), leadership, ..Seen::default() };
    let is_recorded =
        current.history().last_leadership().is_none_or(|last| last.epoch == current.controller_epoch());
    is_recorded.then(|| lineage(current, &seen) == Lineage::Continued)
}

/// The backup's settings that keep more in `saved` than in `current`, which does not [continue](continues) it. What only the nodes'
/// files have changed is meant as it is.
#[must_use]
pub fn lost_settings(current: &ClusterImage, saved: &ClusterImage) -> Vec<(&'static str, i64)> {
    let [now, had] =
        [current, saved].map(|image| resolve_broker(image, BrokerId::NONE, &StaticConfigs::new()));
    let (interval, retention) = (SEMEL_BACKUP_INTERVAL_MS, SEMEL_BACKUP_RETENTION_MS);
    let keeps_more = [
        (interval, had.value(interval) > 0 && !(1..=had.value(interval)).contains(&now.value(interval))),
        (retention, had.value(retention) > now.value(retention)),
    ];
    let was_set = |name: &str| current.cluster_configs().get(name) != saved.cluster_configs().get(name);
    let lost = keeps_more.into_iter().filter(|(key, keeps_more)| *keeps_more && was_set(key.name()));
    lost.map(|(key, _)| (key.name(), had.value(key))).collect()
}
