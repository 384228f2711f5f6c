//! The backup's settings, as a broker remembers them. Restored metadata may have earlier ones, which would delete cuts or take none.

use std::fmt;

use semel_metadata::{
    ClusterImage,
    config::{
        Effective, Key,
        broker::{SEMEL_BACKUP_INTERVAL_MS, SEMEL_BACKUP_RETENTION_MS},
    },
    history::{Lineage, Seen, lineage},
};
use semel_model::MetadataIndex;

const KEYS: [Key<i64>; 2] = [SEMEL_BACKUP_INTERVAL_MS, SEMEL_BACKUP_RETENTION_MS];
/// A century, as the retention has no value for "unlimited".
const RETENTION_MS_UNKNOWN: u64 = 36_500 * 86_400_000;

/// Its text is a line of `backup` and the fields, with tabs between them.
#[derive(Default)]
pub(super) struct BackupSettings {
    /// Of the metadata that first had the values; 0 if none is known.
    index: u64,
    leadership: u64,
    /// For each of [`KEYS`], its value and whether that was in the metadata.
    values: [(u64, bool); 2],
}

impl BackupSettings {
    /// `settings` are the broker's in `image`. Returns whether they are new.
    pub(super) fn note(&mut self, settings: &Effective, image: &ClusterImage) -> bool {
        let (index, values) = (image.index().0, values(settings, image));
        let is_new = self.index < index && (self.index == 0 || self.values != values);
        if is_new {
            *self = Self {
                index,
                leadership: image.history().last_leadership().map_or(0, |last| last.id),
                values,
            };
        }
        is_new
    }

    /// For a broker that has lost its values: they may have kept every cut.
    pub(super) fn assume_unlimited(&mut self) {
        if self.index == 0 {
            self.values = [(0, false), (RETENTION_MS_UNKNOWN, true)];
        }
    }

    /// The names and values that the restored `image` has lost, and that keep more. What only a file has changed is meant as it is.
    pub(super) fn lost(&self, settings: &Effective, image: &ClusterImage) -> Vec<(&'static str, u64)> {
        let seen = Seen { index: MetadataIndex(self.index), leadership: self.leadership, ..Seen::default() };
        if lineage(image, &seen) != Lineage::Restored {
            return Vec::new();
        }
        let keeps_more: [fn(u64, u64) -> bool; 2] =
            [|had, now| had > 0 && !(1..=had).contains(&now), |had, now| had > now];
        let (had, now) = (self.values, values(settings, image));
        let lost =
            (0..KEYS.len()).filter(|&at| keeps_more[at](had[at].0, now[at].0) && (had[at].1 || now[at].1));
        lost.map(|at| (KEYS[at].name(), had[at].0)).collect()
    }

    /// Takes what [`Display`](fmt::Display) wrote, if that is newer.
    pub(super) fn merge(&mut self, text: &str) {
        let line = text.lines().find_map(|line| line.strip_prefix("backup\t")).unwrap_or_default();
        let fields: Vec<u64> = line.split('\t').map_while(|field| field.parse().ok()).collect();
        if let [index, leadership, interval, has_interval, retention, has_retention] = fields[..]
            && index > self.index
        {
            *self = Self {
                index,
                leadership,
                values: [(interval, has_interval > 0), (retention, has_retention > 0)],
            };
        }
    }
}

impl fmt::Display for BackupSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "backup\t{}\t{}", self.index, self.leadership)?;
        self.values.iter().try_for_each(|(value, is_set)| write!(f, "\t{value}\t{}", u8::from(*is_set)))?;
        writeln!(f)
    }
}

fn values(settings: &Effective, image: &ClusterImage) -> [(u64, bool); 2] {
    KEYS.map(|key| (settings.value(key).unsigned_abs(), image.cluster_configs().contains_key(key.name())))
}
