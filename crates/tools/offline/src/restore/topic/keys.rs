//! Which idempotency keys the new topic must remember: those that the old one remembered at the cut.
//!
//! Older records are copied while the topic keeps no keys, as all the keys of a long topic could fill the brokers' key indexes.

use std::collections::BTreeMap;

use anyhow::Result;
use semel_client::ConfigChange;
use semel_metadata::{Topic, config::topic::*, keys::KeyCheck};
use semel_model::{Millis, Offset, PartitionIndex};

use crate::restore::{
    plan::settings::effective,
    source::{LoadedCut, SavedPartition, Source},
};

/// How much longer than the window brokers look for a key in its former partitions.
const STRAGGLING: Millis = Millis::from_secs(20 * 60);

/// Of a topic that checks keys.
pub(super) struct RememberedKeys {
    /// The old offset of each partition's first record whose key counts.
    pub(super) starts: BTreeMap<PartitionIndex, Offset>,
    /// The partition counts by which those records may have been placed, without the last one.
    pub(super) former_counts: Vec<i32>,
    /// Whether some of those records may be gone. The cut has only digests of their keys, which no client can send.
    pub(super) lacks_records: bool,
    /// The change of the new topic's settings from which on it remembers keys.
    pub(super) switch: ConfigChange,
}

impl RememberedKeys {
    pub(super) fn find(
        source: &Source,
        cut: &LoadedCut,
        topic: &Topic,
        partitions: &[SavedPartition],
    ) -> Result<Option<Self>> {
        let (settings, now) = (effective(&cut.image, topic), cut.cut.name.time);
        let check = KeyCheck::of(&cut.image, topic, &settings);
        if !check.keeps_keys() {
            return Ok(None);
        }
        let mut lacks_records = settings.value(CLEANUP_POLICY).iter().any(|policy| policy == "compact");
        let mut starts = BTreeMap::new();
        for SavedPartition { id, copy, .. } in partitions {
            let extents = copy.key_files.first().map_or(&[][..], |manifest| &manifest.extents);
            let manifest = source.download(extents, 1).collect::<Result<Vec<_>>>()?.concat();
            let first = semel_log::keys::first_remembered_offset(&manifest, now).unwrap_or(copy.start);
            lacks_records |= first < copy.start;
            starts.insert(id.partition, first.clamp(copy.start, copy.end));
        }
        let window = Millis(settings.value(SEMEL_IDEMPOTENCY_WINDOW_MS));
        let former = cut.image.former_partition_counts(topic.id);
        let recent = former.filter(|(_, until)| now.since(until.plus(STRAGGLING)) < window);
        let name = SEMEL_IDEMPOTENCY_KEYS.name().to_owned();
        let switch = if check == KeyCheck::All {
            ConfigChange::Set(name, "true".to_owned())
        } else {
            ConfigChange::Delete(name)
        };
        Ok(Some(Self {
            starts,
            former_counts: recent.map(|(count, _)| count).collect(),
            lacks_records,
            switch,
        }))
    }
}
