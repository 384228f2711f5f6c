//! One cluster's backup: choosing a cut, and downloading its parts.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use bytes::Bytes;
use futures::{
    StreamExt as _,
    executor::{block_on, block_on_stream},
    stream,
};
use semel_backup::{CutManifest, CutName, Extent, PartitionCopy};
use semel_bucket::{Bucket, BucketConfig, SETTING_PREFIX};
use semel_log::PartitionName;
use semel_metadata::{ClusterImage, CoordinatorKind, Topic, tier::TierPointer};
use semel_model::TopicPartition;
use semel_tier::Entry;

use crate::{StoreArgs, Terminal, arguments::CutArgs, report::time, workers};

/// What one thread downloads ahead.
const READ_AHEAD_BYTES: u32 = 32 << 20;
const READ_AHEAD_REQUESTS: u32 = 16;
const MANIFEST_BYTES_MAX: u64 = 64 << 20;

pub(crate) struct Source {
    pub(crate) root: Bucket,
    pub(crate) cluster_id: String,
    /// Oldest first, and never empty.
    pub(crate) cuts: Vec<CutName>,
    bucket: Bucket,
}

/// A cut with its metadata.
#[derive(Clone)]
pub(crate) struct LoadedCut {
    pub(crate) cut: CutManifest,
    pub(crate) image: ClusterImage,
}

/// What a cut has of one partition.
pub(crate) struct SavedPartition {
    pub(crate) id: TopicPartition,
    pub(crate) name: PartitionName,
    pub(crate) copy: PartitionCopy,
    pub(crate) tier: Option<TierPointer>,
}

impl Source {
    /// Every cluster that has a cut, or the one that is named.
    pub(crate) fn all(arguments: &StoreArgs) -> Result<Vec<Self>> {
        let (root, mut sources) = (open_store(arguments)?, Vec::new());
        let ids = match &arguments.cluster_id {
            Some(id) => vec![id.clone()],
            None => block_on(root.list_dirs(""))?,
        };
        for cluster_id in ids.into_iter().filter(|id| id != crate::agreement::PREFIX) {
            let bucket = root.under(&cluster_id);
            let cuts = block_on(semel_backup::list_cuts(&bucket))?;
            if !cuts.is_empty() {
                sources.push(Self { root: root.clone(), cluster_id, cuts, bucket });
            }
        }
        Ok(sources)
    }

    /// Errors: there is not exactly one.
    pub(crate) fn only(mut sources: Vec<Self>) -> Result<Self> {
        if sources.len() > 1 {
            let describe =
                |one: &Self| format!("{} (last cut at {})", one.cluster_id, time(one.newest().time));
            let clusters: Vec<_> = sources.iter().map(describe).collect();
            bail!(
                "the store has backups of several clusters; choose one with --cluster-id: {}",
                clusters.join(", ")
            );
        }
        sources.pop().context(
            "no backup was found: check --cluster-id, and that --from is the brokers' semel.object.store.url",
        )
    }

    pub(crate) fn newest(&self) -> CutName {
        self.cuts[self.cuts.len() - 1]
    }

    pub(crate) fn numbered(&self, number: Option<u64>) -> Result<CutName> {
        let Some(number) = number else { return Ok(self.newest()) };
        let found = self.cuts.iter().rfind(|cut| cut.number == number);
        found.copied().with_context(|| format!("there is no cut {number}; see `semel backup list`"))
    }

    pub(crate) fn choose(&self, which: &CutArgs, terminal: &Terminal<'_>) -> Result<CutName> {
        let Some(text) = &which.at else { return self.numbered(which.cut) };
        let at = (terminal.parse_time)(text)
            .with_context(|| format!("--at {text:?} is not a time such as 2027-01-31T09:30Z"))?;
        let found = self.cuts.iter().rfind(|cut| cut.time <= at).copied();
        found.with_context(|| {
            format!(
                "there is no cut at or before {}; the oldest is from {}",
                time(at),
                time(self.cuts[0].time)
            )
        })
    }

    /// Whether the cluster's backup retention has deleted a cut since it was listed.
    pub(crate) fn has_expired(&self, name: CutName) -> Result<bool> {
        Ok(block_on(semel_backup::list_cuts(&self.bucket))?
            .first()
            .is_some_and(|oldest| oldest.number > name.number))
    }

    pub(crate) fn load(&self, name: CutName) -> Result<LoadedCut> {
        let cut = block_on(semel_backup::read_cut(&self.bucket, name))?;
        ensure!(cut.cluster_id == self.cluster_id, "{} belongs to cluster {}", name.key(), cut.cluster_id);
        Ok(LoadedCut { image: block_on(semel_backup::read_image(&self.bucket, &cut))?, cut })
    }

    pub(crate) fn extents(&self, partition: &SavedPartition) -> Result<Vec<Extent>> {
        Ok(block_on(semel_backup::log_extents(&self.bucket, &partition.copy))?)
    }

    /// In order, each checked against its checksum.
    pub(crate) fn download(&self, extents: &[Extent]) -> impl Iterator<Item = Result<Bytes>> {
        let largest = extents.iter().map(|extent| extent.len).fold(1, u32::max);
        let requests = (READ_AHEAD_BYTES / largest).clamp(1, READ_AHEAD_REQUESTS) as usize;
        let reads = stream::iter(extents).map(move |extent| semel_backup::read_extent(&self.bucket, extent));
        block_on_stream(reads.buffered(requests)).map(|read| Ok(read?))
    }

    /// With their keys; the manifest comes last.
    pub(crate) fn tiered_objects(&self, partition: &SavedPartition) -> Result<Vec<(String, Entry)>> {
        let Some(pointer) = partition.tier.as_ref().filter(|pointer| !pointer.is_empty()) else {
            return Ok(Vec::new());
        };
        let get = |key: String| async move {
            self.bucket.get(&key, MANIFEST_BYTES_MAX).await.map_err(|error| error.to_string())
        };
        block_on(semel_tier::keys(partition.id, pointer, get)).or_else(|why| {
            // The new cluster finds the records by their objects' names, so it needs no list.
            let stored = block_on(self.bucket.list(&semel_tier::directory(partition.id)))?;
            let found: Vec<_> = stored.iter().filter_map(|object| Entry::parse(&object.key)).collect();
            let list = semel_tier::rebuild(&found, pointer).map_err(|_| anyhow!(why))?;
            Ok(list.0.into_iter().map(|entry| (entry.key(partition.id), entry)).collect())
        })
    }

    pub(crate) fn download_tiered(&self, key: &str, entry: &Entry) -> Result<Bytes> {
        let bytes = block_on(self.bucket.get(key, entry.size.into()))?;
        entry.verify(&bytes).map_err(|why| anyhow!("{key} is damaged: {why}"))?;
        Ok(bytes)
    }

    /// The keys of all the cluster's objects.
    pub(crate) fn keys(&self) -> Result<BTreeSet<String>> {
        Ok(block_on(self.bucket.list(""))?.into_iter().map(|listed| listed.key).collect())
    }

    /// Errors: an object that these partitions need is not among `keys`. Reads no records.
    pub(crate) fn check_present(&self, partitions: &[SavedPartition], keys: &BTreeSet<String>) -> Result<()> {
        workers::for_each(partitions, |partition| {
            let extents = self.extents(partition)?.into_iter().chain(partition.key_extents());
            let tiered = self.tiered_objects(partition)?.into_iter().map(|(key, _)| key);
            match extents.map(|extent| extent.object.key()).chain(tiered).find(|key| !keys.contains(key)) {
                Some(key) => bail!("{}: {key} is missing", partition.name),
                None => Ok(()),
            }
        })
    }
}

impl LoadedCut {
    /// The transaction coordinators' topic is not saved, because every transaction ends with the cut.
    pub(crate) fn topics(&self) -> impl Iterator<Item = &Topic> {
        self.image.topics().filter(|topic| topic.name.as_str() != CoordinatorKind::Transaction.topic())
    }

    pub(crate) fn partitions_of(&self, topic: &Topic) -> impl Iterator<Item = Result<SavedPartition>> {
        topic.iter().map(move |(id, _)| {
            let name = PartitionName { topic: topic.name.clone(), partition: id.partition };
            let copy = self
                .cut
                .partitions
                .get(&id)
                .with_context(|| format!("the cut does not include {name}"))?
                .clone();
            let tier = self.image.tier(id).map(|pointer| pointer.clone().starting_at(copy.start));
            Ok(SavedPartition { id, name, copy, tier: tier.filter(|pointer| !pointer.is_empty()) })
        })
    }

    pub(crate) fn partitions(&self) -> Result<Vec<SavedPartition>> {
        self.topics().flat_map(|topic| self.partitions_of(topic)).collect()
    }
}

impl SavedPartition {
    pub(crate) fn key_extents(&self) -> impl Iterator<Item = Extent> {
        self.copy.key_files.iter().flat_map(|file| file.extents.iter().copied())
    }

    /// Roughly what has to be downloaded.
    pub(crate) fn bytes(&self) -> u64 {
        self.copy.bytes() + self.tier.as_ref().map_or(0, |pointer| pointer.bytes)
    }
}

/// A broker's variables count too, so that an init container can share them.
fn open_store(arguments: &StoreArgs) -> Result<Bucket> {
    let (mut config, url) = (BucketConfig::new(arguments.from.clone()), format!("{SETTING_PREFIX}url"));
    ensure!(arguments.settings.iter().all(|(name, _)| *name != url), "give {url} with --from");
    let variables = std::env::vars_os().filter_map(|(name, value)| {
        let name = name.to_str()?.strip_prefix("SEMEL_SETTINGS__")?.to_lowercase().replace('_', ".");
        (name.starts_with(SETTING_PREFIX) && name != url).then_some((name, value.into_string().ok()?))
    });
    for (name, value) in variables.chain(arguments.settings.iter().cloned()) {
        config.set(&name, &value)?;
    }
    Ok(Bucket::open(&config)?)
}
