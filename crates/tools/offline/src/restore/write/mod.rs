//! Carries out a plan: logs, tiered objects, and the controllers' stores.

pub(crate) mod groups;
mod replicas;
pub(crate) mod target;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, PoisonError},
};

use anyhow::{Context as _, Result};
use futures::executor::block_on;
use indicatif::ProgressBar;
use semel_bucket::{Bucket, backup::OBJECT_BYTES};
use semel_env::{Clock as _, RealClock};
use semel_model::{LeaderEpoch, Offset, ProducerId, Timestamp};
use semel_record::BatchBuilder;

use self::{
    groups::GroupShard,
    replicas::{BrokerDir, Replicas},
    target::Target,
};
use crate::restore::{
    RestoreArgs,
    plan::{Plan, layout::Node},
    source::{SavedPartition, Source},
    workers,
};

/// What was done for the nodes of one target.
pub(crate) struct Written {
    /// The producers that had an open transaction.
    pub(crate) aborted: BTreeSet<ProducerId>,
    /// The first offset of such a transaction, by the name of its partition.
    pub(crate) first_aborted: BTreeMap<String, i64>,
    pub(crate) tiered_objects: usize,
}

/// `store` is the new cluster's. Everything is durable when it returns.
pub(crate) fn all(
    arguments: &RestoreArgs,
    source: &Source,
    store: &Bucket,
    plan: &mut Plan,
    target: &Target,
) -> Result<Written> {
    // Nodes that are restored separately must write the same.
    let shared_time = arguments.node.map(|_| plan.attempt.time);
    let now = || shared_time.unwrap_or_else(|| RealClock::new().now());
    let written = brokers(source, store, plan, target, &now)?;
    plan.suspend_for_age(arguments, now());
    for (_, path) in target.directories.iter().filter(|(node, _)| matches!(node, Node::Controller(_))) {
        semel_controller::found_among(path, &plan.layout.controllers, plan.image.clone(), now())?;
    }
    Ok(written)
}

fn brokers(
    source: &Source,
    store: &Bucket,
    plan: &Plan,
    target: &Target,
    now: &(dyn Fn() -> Timestamp + Sync),
) -> Result<Written> {
    let mut dirs = BTreeMap::new();
    for (node, path) in &target.directories {
        if let Node::Broker(id) = node {
            dirs.insert(*id, BrokerDir::create(path, *id, &plan.cluster_id)?);
        }
    }
    let dirs_of = |saved: &SavedPartition| {
        plan.placed(saved).1.iter().filter_map(|id| dirs.get(id)).collect::<Vec<_>>()
    };
    let mut partitions: Vec<_> = plan.partitions.iter().filter(|saved| !dirs_of(saved).is_empty()).collect();
    let bar = workers::progress_bar(plan.cut.number, partitions.iter().map(|saved| saved.bytes()).sum());
    let busy = partitions
        .iter()
        .filter(|saved| saved.copy.bytes() >= OBJECT_BYTES as u64)
        .take(workers::THREADS)
        .count();
    let writer = Writer { source, store, plan, now, busy, bar, first_aborted: Mutex::default() };
    let aborted = Mutex::new(BTreeSet::new());

    partitions.sort_by_key(|saved| Reverse(saved.copy.bytes()));
    workers::for_each(&partitions, |saved| {
        let write = || {
            let replicas = Replicas::create(plan, saved, &dirs_of(saved))?;
            if saved.name.topic.is_internal() {
                writer.groups(saved, replicas)
            } else {
                writer.log(saved, replicas)
            }
        };
        let open = write().with_context(|| saved.name.to_string())?;
        aborted.lock().unwrap_or_else(PoisonError::into_inner).extend(open);
        Ok(())
    })?;

    // Any replica may come to lead alone, so each makes sure of the objects. With its own partitions first, it mostly finds the rest done.
    partitions.sort_by_key(|saved| plan.placed(saved).1.iter().position(|id| dirs.contains_key(id)));
    let copied = partitions.iter().map(|saved| writer.tiered(saved).with_context(|| saved.name.to_string()));
    let tiered_objects = copied.sum::<Result<_>>()?;
    dirs.into_values().try_for_each(BrokerDir::close)?;
    Ok(Written {
        aborted: aborted.into_inner().unwrap_or_else(PoisonError::into_inner),
        first_aborted: writer.first_aborted.into_inner().unwrap_or_else(PoisonError::into_inner),
        tiered_objects,
    })
}

struct Writer<'a> {
    source: &'a Source,
    store: &'a Bucket,
    plan: &'a Plan,
    now: &'a (dyn Fn() -> Timestamp + Sync),
    /// The partitions that are large enough to use their read-ahead.
    busy: usize,
    bar: ProgressBar,
    first_aborted: Mutex<BTreeMap<String, i64>>,
}

impl Writer<'_> {
    /// Nobody has a position in a topic with a new id.
    fn has_gap(&self, saved: &SavedPartition) -> bool {
        let topic = saved.id.topic;
        self.plan.offset_gap > 0 && self.plan.is_writable(topic) && self.plan.image.topic(topic).is_some()
    }

    /// Returns the producers whose transactions it aborted.
    fn log(&self, saved: &SavedPartition, mut replicas: Replicas<'_>) -> Result<Vec<ProducerId>> {
        let (copy, extents) = (&saved.copy, self.source.extents(saved)?);
        let (done, left) = extents.split_at(extents.partition_point(|extent| extent.end <= replicas.end().0));
        self.bar.inc(done.iter().map(|extent| u64::from(extent.len)).sum());
        for bytes in self.source.download(left, self.busy) {
            let bytes = bytes?;
            self.bar.inc(bytes.len() as u64);
            replicas.append_saved(bytes, copy)?;
        }
        replicas.start_at(copy.local_start)?;
        // In the last batch's epoch, a reader that has seen more of that epoch finds no truncation, and a mirror's producers stay foreign.
        let epoch =
            saved.tier.iter().map(|pointer| pointer.last_epoch).fold(copy.last_epoch, LeaderEpoch::max);
        replicas.skip_to(copy.end, epoch)?;
        let mut aborted = Vec::new();
        if self.plan.is_writable(saved.id.topic) {
            let first = replicas.first_open(copy.start).map(|offset| (saved.name.to_string(), offset.0));
            self.first_aborted.lock().unwrap_or_else(PoisonError::into_inner).extend(first);
            aborted = replicas.abort_open(epoch, self.plan.cut.time)?;
        }
        if self.has_gap(saved) {
            replicas.append_gap(self.plan.offset_gap, epoch, (self.now)())?;
        }
        for (key, value) in self.plan.revived_schemas(saved) {
            let mut builder = BatchBuilder::new();
            builder.push(self.plan.attempt.time, Some(key), Some(value), &[]);
            replicas.append_new(builder.build()?, epoch)?;
        }
        let paths = replicas.close(copy.local_start)?;
        for file in &copy.key_files {
            replicas::write_file(&paths, &file.name, self.source.download(&file.extents, self.busy))?;
            self.bar.inc(file.size);
        }
        Ok(aborted)
    }

    fn groups(&self, saved: &SavedPartition, mut replicas: Replicas<'_>) -> Result<Vec<ProducerId>> {
        let (mut shard, extents) = (GroupShard::new(), self.source.extents(saved)?);
        for bytes in self.source.download(&extents, self.busy) {
            let bytes = bytes?;
            self.bar.inc(bytes.len() as u64);
            shard.replay(bytes)?;
        }
        let gaps = self.plan.partitions.iter().filter(|saved| self.has_gap(saved)).map(|saved| {
            let (name, end) = (&saved.name, saved.copy.end);
            ((name.topic.as_str(), name.partition), end..end.plus(self.plan.offset_gap))
        });
        let (batches, aborted) = shard.restored((self.now)(), &gaps.collect(), &self.plan.image)?;
        for batch in batches {
            replicas.append_new(batch, LeaderEpoch::FIRST)?;
        }
        replicas.close(Offset::ZERO)?;
        Ok(aborted)
    }

    /// Copies a partition's objects to the new cluster's prefix, and returns their number. A copy within the store would not check them.
    fn tiered(&self, saved: &SavedPartition) -> Result<usize> {
        let objects = self.source.tiered_objects(saved)?;
        let Some((dir, _)) = objects.last().and_then(|(key, _)| key.rsplit_once('/')) else { return Ok(0) };
        let to = self.store.under(&self.plan.cluster_id);
        let present: BTreeMap<_, _> =
            block_on(to.list(dir))?.into_iter().map(|listed| (listed.key, listed.size)).collect();
        workers::for_each(&objects, |(key, entry)| {
            if present.get(key) != Some(&entry.size.into()) {
                block_on(to.put(key, vec![self.source.download_tiered(key, entry)?]))?;
            }
            self.bar.inc(entry.size.into());
            Ok(())
        })?;
        Ok(objects.len())
    }
}
