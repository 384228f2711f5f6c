//! One cluster's backup: choosing a cut, and downloading its parts.

use std::{
    collections::BTreeMap,
    sync::{Mutex, OnceLock, PoisonError},
    time::Duration,
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use bytes::Bytes;
use futures::{StreamExt as _, executor::block_on, stream::FuturesOrdered};
use semel_bucket::{
    Bucket, Throttle,
    backup::{CutManifest, CutName, DATA, Extent, NewestFirst, OBJECT_BYTES, ObjectId, PartitionCopy},
};
use semel_env::{Clock as _, RealClock};
use semel_log::PartitionName;
use semel_metadata::{ClusterImage, CoordinatorKind, Topic, tier::TierPointer};
use semel_model::TopicPartition;
use semel_object_storage::tier::Entry;

use crate::restore::{StoreArgs, Terminal, arguments::CutArgs, report::time, store, workers};

/// What all threads download ahead.
const READ_AHEAD_BYTES: u64 = 96 << 20;
/// And no more than arrives in this time.
const READ_AHEAD_TIME: Duration = Duration::from_secs(4);
/// Of one thread.
const READ_AHEAD_REQUESTS: usize = 32;
const MANIFEST_BYTES_MAX: u64 = 64 << 20;

pub(crate) struct Source {
    pub(crate) root: Bucket,
    pub(crate) cluster_id: String,
    /// When the command began.
    pub(crate) newest: CutName,
    pub(crate) bucket: Bucket,
    throttle: Throttle,
    rate: Option<u64>,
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
        let root = store::open("--from", &arguments.from, &arguments.settings, arguments.wait)?;
        let mut sources = Vec::new();
        let ids = match &arguments.cluster_id {
            Some(id) => vec![id.clone()],
            None => block_on(root.list_dirs(""))?,
        };
        for cluster_id in ids.into_iter().filter(|id| id != crate::restore::agreement::PREFIX) {
            let bucket = root.under(&cluster_id);
            if let Some(newest) = last_cut(&bucket, 0, |_| true)? {
                let (root, throttle, rate) = (root.clone(), Throttle::default(), arguments.rate);
                sources.push(Self { root, cluster_id, newest, bucket, throttle, rate });
            }
        }
        Ok(sources)
    }

    /// Errors: there is not exactly one.
    pub(crate) fn only(mut sources: Vec<Self>) -> Result<Self> {
        if sources.len() > 1 {
            let describe = |one: &Self| format!("{} (last cut at {})", one.cluster_id, time(one.newest.time));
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

    /// All that can be restored, oldest first.
    pub(crate) fn cuts(&self) -> Result<Vec<CutName>> {
        Ok(block_on(semel_bucket::backup::list_cuts(&self.bucket))?)
    }

    pub(crate) fn find(&self, number: u64) -> Result<Option<CutName>> {
        Ok(block_on(semel_bucket::backup::numbered_cut(&self.bucket, number))?)
    }

    pub(crate) fn numbered(&self, number: Option<u64>) -> Result<CutName> {
        let Some(number) = number else { return Ok(self.newest) };
        self.find(number)?.with_context(|| format!("there is no cut {number}; see `semel backup list`"))
    }

    pub(crate) fn choose(&self, which: &CutArgs, terminal: &Terminal<'_>) -> Result<CutName> {
        let Some(text) = &which.at else { return self.numbered(which.cut) };
        let at = (terminal.parse_time)(text)
            .with_context(|| format!("--at {text:?} is not a time such as 2027-01-31T09:30Z"))?;
        match last_cut(&self.bucket, self.newest.number, |cut| cut.time <= at)? {
            Some(found) => Ok(found),
            None => {
                let oldest = self.oldest()?.unwrap_or(self.newest);
                bail!("there is no cut at or before {}; the oldest is from {}", time(at), time(oldest.time))
            }
        }
    }

    fn oldest(&self) -> Result<Option<CutName>> {
        Ok(block_on(semel_bucket::backup::oldest_cut(&self.bucket))?)
    }

    /// Whether the cluster's backup retention has deleted a cut since it was listed.
    pub(crate) fn has_expired(&self, name: CutName) -> Result<bool> {
        Ok(self.oldest()?.is_some_and(|oldest| oldest.number > name.number))
    }

    pub(crate) fn load(&self, name: CutName) -> Result<LoadedCut> {
        let cut = block_on(semel_bucket::backup::read_cut(&self.bucket, name))?;
        ensure!(cut.cluster_id == self.cluster_id, "{} belongs to cluster {}", name.key(), cut.cluster_id);
        Ok(LoadedCut { image: block_on(semel_bucket::backup::read_image(&self.bucket, &cut))?, cut })
    }

    pub(crate) fn extents(&self, partition: &SavedPartition) -> Result<Vec<Extent>> {
        Ok(block_on(semel_bucket::backup::log_extents(&self.bucket, &partition.copy))?)
    }

    /// In order, each checked against its checksum. So many `streams` share the read-ahead.
    pub(crate) fn download(&self, extents: &[Extent], streams: usize) -> impl Iterator<Item = Result<Bytes>> {
        let (mut left, mut reads, clock) =
            (extents.iter().peekable(), FuturesOrdered::new(), RealClock::new());
        let began = clock.monotonic();
        let (mut begun, mut done) = (0, 0);
        std::iter::from_fn(move || {
            // On a slow link, what is under way is lost to an interruption.
            let soon = (done as f64
                * READ_AHEAD_TIME.div_duration_f64(clock.monotonic().saturating_sub(began)))
                as u64;
            let window = soon.max(OBJECT_BYTES as u64).min(READ_AHEAD_BYTES / streams.max(1) as u64);
            while let Some(extent) = left.peek().copied() {
                let len = u64::from(extent.len);
                if reads.is_empty() {
                    self.pace(len);
                } else if reads.len() == READ_AHEAD_REQUESTS
                    || begun - done + len > window
                    || self.rate.is_some_and(|rate| self.throttle.try_admit(len, rate).is_some())
                {
                    break;
                }
                begun += len;
                reads.push_back(async move {
                    (len, semel_bucket::backup::read_extent(&self.bucket, extent).await)
                });
                left.next();
            }
            let (len, read) = block_on(reads.next())?;
            done += len;
            Some(read.map_err(Into::into))
        })
    }

    /// Blocks until a download fits the rate.
    fn pace(&self, bytes: u64) {
        while let Some(left) = self.rate.and_then(|rate| self.throttle.try_admit(bytes, rate)) {
            std::thread::sleep(left);
        }
    }

    /// With their keys; the manifest comes last.
    pub(crate) fn tiered_objects(&self, partition: &SavedPartition) -> Result<Vec<(String, Entry)>> {
        let Some(pointer) = partition.tier.as_ref().filter(|pointer| !pointer.is_empty()) else {
            return Ok(Vec::new());
        };
        let failure = &OnceLock::new();
        let get = |key: String| async move {
            let read = self.bucket.get(&key, MANIFEST_BYTES_MAX).await;
            read.map_err(|error| failure.get_or_init(|| error).to_string())
        };
        block_on(semel_object_storage::tier::keys(partition.id, pointer, get)).or_else(|why| {
            if let Some(error) = failure.get().cloned().map(anyhow::Error::new).filter(store::is_failure) {
                return Err(error);
            }
            // The new cluster finds the records by their objects' names, so it needs no list.
            let stored = block_on(self.bucket.list(&semel_object_storage::tier::directory(partition.id)))?;
            let found: Vec<_> = stored.iter().filter_map(|object| Entry::parse(&object.key)).collect();
            let list = semel_object_storage::tier::rebuild(&found, pointer).map_err(|_| anyhow!(why))?;
            Ok(list.0.into_iter().map(|entry| (entry.key(partition.id), entry)).collect())
        })
    }

    pub(crate) fn download_tiered(&self, key: &str, entry: &Entry) -> Result<Bytes> {
        self.pace(entry.size.into());
        let bytes = block_on(self.bucket.get(key, entry.size.into()))?;
        entry.verify(&bytes).map_err(|why| anyhow!("{key} is damaged: {why}"))?;
        Ok(bytes)
    }

    /// Errors: an object that these partitions need does not exist. Reads no records.
    pub(crate) fn check_present(&self, partitions: &[SavedPartition]) -> Result<()> {
        let owners = Mutex::new(BTreeMap::new());
        workers::for_each(partitions, |partition| {
            let objects = self.extents(partition)?.into_iter().chain(partition.key_extents());
            let objects = objects.map(|extent| (extent.object, &partition.name));
            owners.lock().unwrap_or_else(PoisonError::into_inner).extend(objects);
            let mut tiered: Vec<_> =
                self.tiered_objects(partition)?.into_iter().map(|(key, _)| key).collect();
            tiered.sort_unstable();
            match block_on(
                self.bucket
                    .find_missing(&semel_object_storage::tier::directory(partition.id), tiered.into_iter()),
            )? {
                Some(key) => bail!("{}: {key} is missing", partition.name),
                None => Ok(()),
            }
        })?;
        let owners = owners.into_inner().unwrap_or_else(PoisonError::into_inner);
        let missing = block_on(self.bucket.find_missing(DATA, owners.keys().map(ObjectId::key)))?;
        match missing.as_deref().and_then(ObjectId::parse) {
            Some(object) => bail!("{}: {} is missing", owners[&object], object.key()),
            None => Ok(()),
        }
    }
}

/// The last cut that can be restored and `is_wanted`. The search for the newest begins at the number `hint`.
fn last_cut(bucket: &Bucket, hint: u64, is_wanted: impl Fn(&CutName) -> bool) -> Result<Option<CutName>> {
    let mut cuts = block_on(NewestFirst::new(bucket, hint))?;
    Ok(block_on(cuts.find(|cut| cut.is_complete && is_wanted(cut)))?)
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
