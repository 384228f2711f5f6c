//! Fills the cache: one download for all who wait, within a budget that topics share.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::Path,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use semel_broker_replicas::{Failure, TieredPartition};
use semel_env::{Disk as _, DiskFile as _, Open, RealDisk, RealFile};
use semel_kafka_wire::ErrorCode;
use semel_metadata::config::broker::{
    REMOTE_LOG_MANAGER_FETCH_MAX_BYTES_PER_SECOND, SEMEL_TIERED_CACHE_BYTES,
};
use semel_model::TopicPartition;
use semel_object_storage::tier::{Entry, Kind, List, object::Index};
use semel_runtime::{
    budget::{Budget, Principal, Share, memory},
    critical,
};
use tokio::{runtime::Handle, sync::Notify, time::Instant};

use crate::{
    bucket::{Throttle, Trouble},
    tiering::{
        cache::{Cache, Content, LoadError, Slot},
        node::{Node, blocking},
    },
};

/// What one topic downloads at once. A download counts as a sixteenth of it at least.
const BYTES_IN_FLIGHT: usize = 80 << 20;
/// The downloads that one topic has under way or waiting.
const QUEUED_MAX: usize = 1024;
/// Readers get a download's error for so long before it is tried again.
const RETRY: Duration = Duration::from_millis(500);
/// A failed object is tried so often if nobody asks for it, so that health says what is so.
const RECHECK: Duration = Duration::from_secs(5);
/// Readers get an error instead of waiting on when a request to the store has taken so long.
const SLOW: Duration = Duration::from_secs(10);
/// Also for what is in use: a leader has to notice that its manifest is gone from the store.
const LIFETIME: Duration = Duration::from_mins(15);
const TICK: Duration = Duration::from_millis(500);
const ROOM_POLL: Duration = Duration::from_millis(100);

pub(crate) struct Downloads {
    node: Arc<Node>,
    runtime: Handle,
    cache: Mutex<Cache>,
    queued: Budget,
    in_flight: Budget,
    /// Its holder is the next to get room in the cache.
    turn: Budget,
    read_through: Notify,
    throttle: Throttle,
    /// The partitions that have a list that is missing or damaged.
    pub(crate) lost_lists: Mutex<BTreeSet<TopicPartition>>,
}

impl Downloads {
    pub(crate) fn new(node: Arc<Node>) -> Arc<Self> {
        Arc::new(Self {
            node,
            runtime: Handle::current(),
            cache: Mutex::default(),
            queued: Budget::new("tiered_reads", QUEUED_MAX),
            in_flight: Budget::of_memory(memory::TIERED_DOWNLOADS, BYTES_IN_FLIGHT),
            turn: Budget::new("tiered_cache_waits", 1),
            read_through: Notify::new(),
            throttle: Throttle::default(),
            lost_lists: Mutex::default(),
        })
    }

    /// Errors: [`Failure::loading`]; KAFKA_STORAGE_ERROR.
    pub(crate) fn get(self: &Arc<Self>, of: &TieredPartition, entry: &Entry) -> Result<Content, Failure> {
        let (now, mut cache, counts) =
            (Instant::now(), self.cache.lock(), u64::from(entry.kind == Kind::Batches));
        let slot = cache.slots.entry((of.id, *entry)).or_insert_with(|| Slot::new(of, now));
        slot.used_at = now;
        if let Some(Ok(content)) = &slot.result {
            self.node.metrics.cache_hits.inc_by(counts);
            return Ok(content.clone());
        }
        // The partition may have been opened again, with other waiters.
        slot.of.clone_from(of);
        if !slot.is_loading && (slot.result.is_none() || now >= slot.changed_at + RETRY) {
            self.node.metrics.cache_misses.inc_by(counts);
            self.begin(slot, *entry);
        }
        // The reason names the store and its keys, which are not every reader's business.
        let failed = |_| {
            Failure::new(
                ErrorCode::KafkaStorageError,
                format!("{}: `semel cluster health` has the reason", cannot_read(entry)),
            )
        };
        Err(slot.error().map_or_else(Failure::loading, failed))
    }

    pub(crate) fn list(self: &Arc<Self>, of: &TieredPartition, entry: &Entry) -> Result<Arc<List>, Failure> {
        match self.get(of, entry)? {
            Content::List(list) => Ok(list),
            Content::Batches(..) => {
                Err(Failure::new(ErrorCode::KafkaStorageError, format!("{entry} is not a list")))
            }
        }
    }

    /// Notes how far a reader has come in `entry`, and downloads what is `next` while nobody has to wait for that.
    pub(crate) fn read_ahead(
        self: &Arc<Self>,
        of: &TieredPartition,
        entry: &Entry,
        is_through: bool,
        next: &[Entry],
    ) {
        let (now, mut cache) = (Instant::now(), self.cache.lock());
        if let Some(slot) = cache.slots.get_mut(&(of.id, *entry)) {
            slot.is_read_through = is_through;
        }
        if is_through {
            self.read_through.notify_one();
        }
        for entry in next {
            if cache.slots.contains_key(&(of.id, *entry)) {
                continue;
            }
            let unread = cache.slots.iter().filter(|(_, slot)| {
                slot.is_loading || slot.has_room && !slot.is_read_through && now < slot.used_at + SLOW
            });
            let unread: u64 = unread.map(|(key, _)| u64::from(key.1.size).max(2 << 20)).sum();
            if unread + u64::from(entry.size) > self.bytes_max() / 2 || share(&self.queued, of).held() >= 8 {
                break;
            }
            self.begin(cache.slots.entry((of.id, *entry)).or_insert_with(|| Slot::new(of, now)), *entry);
        }
    }

    /// Keeps a manifest that this broker has written.
    pub(crate) fn insert(&self, of: &TieredPartition, entry: Entry, list: List) {
        let slot = Slot { result: Some(Ok(Content::List(Arc::new(list)))), ..Slot::new(of, Instant::now()) };
        self.cache.lock().slots.insert((of.id, entry), slot);
    }

    /// Drops what is no longer needed, and reports what cannot be read.
    pub(crate) async fn tend(self: &Arc<Self>) {
        let mut reported = BTreeMap::<String, String>::new();
        loop {
            tokio::time::sleep(TICK).await;
            let (dropped, failing) = self.review();
            for subject in reported.keys().filter(|subject| !failing.contains_key(*subject)) {
                self.node.storage.report(Trouble::Read, subject, None);
            }
            for (subject, why) in &failing {
                self.node.storage.report(Trouble::Read, subject, Some(why.clone()));
            }
            reported = failing;
            // Their downloads found the queue full, and a stream has no timeout at which it would ask again.
            dropped.iter().filter(|slot| slot.result.is_none()).for_each(|slot| slot.of.waiters.changed());
            if !dropped.is_empty() {
                blocking(|| drop(dropped)).await;
            }
        }
    }

    fn review(self: &Arc<Self>) -> (Vec<Slot>, BTreeMap<String, String>) {
        let (now, image, mut failing, mut cache) =
            (Instant::now(), self.node.image(), BTreeMap::new(), self.cache.lock());
        let dropped = cache.slots.extract_if(.., |(id, entry), slot| {
            let leads =
                image.partition(*id).is_some_and(|state| state.leader == Some(self.node.membership.id));
            let is_listed = image.tier(*id).is_some_and(|pointer| match entry.kind {
                Kind::Manifest => entry.stamp.sequence >= pointer.sequence,
                Kind::Page | Kind::Batches => entry.end > pointer.start && !pointer.is_empty(),
            });
            let mut is_needed = leads && is_listed;
            if let Some(error) = slot.error().filter(|_| is_needed) {
                let is_first = failing
                    .insert(format!("{}-{}", slot.of.topic, id.partition), error.message.clone())
                    .is_none();
                // Lists are built again under other names.
                is_needed = now < slot.used_at + RECHECK || is_first && entry.kind == Kind::Batches;
                if is_needed && !slot.is_loading && now >= slot.changed_at + RECHECK {
                    self.begin(slot, *entry);
                }
            } else {
                is_needed &= slot.result.is_some() && now < slot.changed_at + LIFETIME;
            }
            !(is_needed || slot.is_loading)
        });
        let dropped = dropped.map(|(_, slot)| slot).collect();
        self.node.metrics.cache_bytes.set(cache.bytes().cast_signed());
        (dropped, failing)
    }

    fn bytes_max(&self) -> u64 {
        self.node.membership.settings.value(SEMEL_TIERED_CACHE_BYTES).unsigned_abs()
    }

    fn begin(self: &Arc<Self>, slot: &mut Slot, entry: Entry) {
        // Otherwise `tend` has its readers ask again.
        let Some(queued) = share(&self.queued, &slot.of).try_acquire(1) else { return };
        slot.is_loading = true;
        let (this, of) = (self.clone(), slot.of.clone());
        let download = Box::pin(async move {
            let result = this.download(&of, entry).await;
            if entry.kind != Kind::Batches && result.as_ref().is_err_and(|error| error.is_lost) {
                this.lost_lists.lock().insert(of.id);
            }
            drop(queued);
            this.update(&of, entry, |slot| {
                slot.has_room &= result.is_ok();
                (slot.result, slot.is_loading, slot.changed_at) = (Some(result), false, Instant::now());
            });
        });
        self.runtime.spawn(critical::task(
            "tiered download",
            self.node.stop.clone().run_until_cancelled_owned(download),
        ));
    }

    fn update(&self, of: &TieredPartition, entry: Entry, change: impl FnOnce(&mut Slot)) {
        let waiters = self.cache.lock().slots.get_mut(&(of.id, entry)).map(|slot| {
            change(slot);
            slot.of.waiters.clone()
        });
        waiters.as_ref().unwrap_or(&of.waiters).changed();
    }

    async fn download(&self, of: &TieredPartition, entry: Entry) -> Result<Content, LoadError> {
        let what = cannot_read(&entry);
        let failed = move |is_lost, why: String| LoadError { message: format!("{what}: {why}"), is_lost };
        let (bucket, key) = (self.node.storage.bucket().map_err(|why| failed(false, why))?, entry.key(of.id));
        // Uploads need lists, and must not wait behind readers.
        let share = if entry.kind == Kind::Batches {
            share(&self.in_flight, of)
        } else {
            self.in_flight.of(Principal::Node)
        };
        let _in_flight = share.acquire((entry.size as usize).max(BYTES_IN_FLIGHT / 16)).await;
        if entry.kind != Kind::Manifest {
            self.make_room(of, entry).await;
        }
        if entry.kind == Kind::Batches {
            self.throttle
                .admit(entry.size.into(), || {
                    self.node
                        .membership
                        .settings
                        .value(REMOTE_LOG_MANAGER_FETCH_MAX_BYTES_PER_SECOND)
                        .unsigned_abs()
                })
                .await;
        }
        let mut request = Box::pin(bucket.get(&key, entry.download_limit()));
        let bytes = match tokio::time::timeout(SLOW, &mut request).await {
            Ok(bytes) => bytes,
            Err(_) => {
                self.update(of, entry, |slot| {
                    slot.result = Some(Err(failed(false, format!("no response within {SLOW:?}"))))
                });
                request.as_mut().await
            }
        };
        let bytes = bytes.map_err(|error| failed(error.is_not_found(), error.to_string()))?;
        if entry.kind == Kind::Batches {
            self.node.metrics.downloaded_bytes.inc_by(bytes.len() as u64);
        }
        let (directory, key) = (of.directory.clone(), key.clone());
        blocking(move || {
            let damaged = |why| failed(true, format!("{key} is damaged: {why}"));
            if entry.kind != Kind::Batches {
                return Ok(Content::List(Arc::new(List::decode(&entry, &bytes).map_err(damaged)?)));
            }
            let index = Index::decode(&entry, &bytes).map_err(damaged)?;
            let file = nameless_file(&directory, &bytes).map_err(|error| {
                failed(false, format!("cannot cache them in {}: {error}", directory.display()))
            })?;
            Ok(Content::Batches(Arc::new(semel_log::SegmentFile::new(file)), Arc::new(index)))
        })
        .await
    }

    async fn make_room(&self, of: &TieredPartition, entry: Entry) {
        let _turn = self.turn.of(Principal::Node).acquire(1).await;
        let directory = of.directory.clone();
        let free =
            blocking(move || RealDisk.space(&directory).map_or(u64::MAX / 2, |space| space.free)).await;
        loop {
            let evicted = {
                let mut cache = self.cache.lock();
                // Writes come first on a disk that fills up.
                let bytes_max = self.bytes_max().min((free + cache.bytes()) / 4);
                cache.reserve(&(of.id, entry), bytes_max, Instant::now())
            };
            if let Some(evicted) = evicted {
                return drop(tokio::task::spawn_blocking(|| drop(evicted)));
            }
            let _ = tokio::time::timeout(ROOM_POLL, self.read_through.notified()).await;
        }
    }
}

fn cannot_read(entry: &Entry) -> String {
    format!("cannot read offsets {} to {} from the object store", entry.start, entry.end.plus(-1))
}

/// A download serves all readers of its topic, so it is the topic that has a share.
fn share(budget: &Budget, of: &TieredPartition) -> Share {
    budget.of(Principal::User(of.topic.as_str().into()))
}

fn nameless_file(directory: &Path, bytes: &[u8]) -> io::Result<RealFile> {
    static NAME_IN_USE: Mutex<()> = Mutex::new(());
    let file = {
        let (path, _only) = (directory.join("semel-tiered-cache"), NAME_IN_USE.lock());
        let file = RealDisk.open(&path, Open::Truncate)?;
        RealDisk.remove_file(&path)?;
        file
    };
    file.write_all_at(bytes, 0).map(|()| file)
}
