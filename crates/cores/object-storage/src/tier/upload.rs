//! A leader's next step for one partition: expire, upload, write the manifest, move the pointer.

use std::{
    collections::VecDeque,
    future::poll_fn,
    sync::{Mutex, PoisonError},
    task::{Poll, ready},
};

use bytes::Bytes;
use semel_metadata::{
    ClusterImage,
    config::topic::REMOTE_STORAGE_ENABLE,
    history::first_awaited,
    tier::{TierChange, TierPointer, is_on},
};
use semel_model::{BrokerId, Offset, OffsetRange, TopicId};
use semel_partition::tiered::TierMode;

use crate::tier::{
    Adopted, Entry, LeaderState, List, LocalLog, LogRead, Retention, Sealed, Stamp, UploadHost, adopt,
    object, rebuild,
};

/// The objects for one move of the pointer, and those of them that are uploaded at once.
const OBJECTS_PER_STEP: usize = 32;
const PARALLEL: usize = 4;

/// Uploads and expires the records of the partitions that one broker leads.
#[derive(Debug)]
pub struct Uploader {
    broker: BrokerId,
    /// The first metadata that this broker has seen with all the settings that a recovery has brought back.
    recovered: Mutex<ClusterImage>,
}

struct Step<'a, H> {
    host: &'a H,
    leader: &'a LeaderState,
    image: &'a ClusterImage,
}

struct EncodedObject<P> {
    entry: Entry,
    parts: Vec<Bytes>,
    permit: P,
}

impl Uploader {
    /// For a broker that has just started.
    #[must_use]
    pub fn new(broker: BrokerId) -> Self {
        Self { broker, recovered: Mutex::default() }
    }

    /// To be called after each change of the metadata.
    pub fn follow(&self, image: &ClusterImage) {
        let mut recovered = self.recovered.lock().unwrap_or_else(PoisonError::into_inner);
        if recovered.incarnation() != image.incarnation() && self.has_all_settings(image) {
            recovered.clone_from(image);
        }
    }

    /// Takes one step. Returns whether the pointer has moved.
    pub async fn step(
        &self,
        host: &impl UploadHost,
        leader: &LeaderState,
        image: &ClusterImage,
    ) -> Result<bool, String> {
        let (moved, tier) = (self.step_with_store(host, leader, image).await, &leader.tier);
        // Records that expire before they could be uploaded must not fill the disk.
        if moved != Ok(true)
            && leader.expired_end > tier.end().max(leader.local_start)
            && tier.mode == TierMode::Copying
            && !tier.is_stale
            && image.tier(leader.id) == tier.pointer.as_ref()
            && self.has_all_settings(image)
        {
            host.propose(TierChange::DeleteBefore(leader.expired_end)).await?;
        }
        moved
    }

    async fn step_with_store(
        &self,
        host: &impl UploadHost,
        leader: &LeaderState,
        image: &ClusterImage,
    ) -> Result<bool, String> {
        let (step, id, tier) = (Step { host, leader, image }, leader.id, &leader.tier);
        let may_delete = self.has_all_settings(image);
        let empty = TierPointer {
            sequence: step.sequence() + 1,
            ..TierPointer::empty(leader.local_start, image.incarnation())
        };
        // The image is published after the partition has followed it.
        if image.is_tier_stale(id) != tier.is_stale || image.tier(id) != tier.pointer.as_ref() {
            return Ok(false);
        }
        if tier.mode == TierMode::Off && tier.has_records() {
            return Ok(may_delete && step.propose(empty).await?);
        }
        match &tier.pointer {
            // Health has a cause of its own for that.
            _ if !host.is_claimed() => Ok(false),
            Some(pointer) if !tier.is_stale && is_discard_unrecorded(pointer) => {
                step.commit(List::default(), pointer).await
            }
            _ if tier.mode == TierMode::Off => Ok(false),
            stale if tier.is_stale => {
                let found = host.stored().await?;
                let log = LocalLog {
                    start: leader.local_start,
                    last_epoch: host.last_batch_epoch(),
                    forced_epoch: image.recovery(id).and_then(|one| one.forced_epoch),
                };
                let Adopted { list, pointer } = adopt(
                    &found,
                    stale.as_ref(),
                    (leader.leader_epoch, image.incarnation()),
                    log,
                    self.may_have_been_tiered(image, id.topic),
                    |epoch, end| host.has_batch(epoch, end),
                )?;
                step.commit(list, &pointer).await
            }
            // Before any object, so that none outlives its topic.
            None => step.propose(empty).await,
            Some(pointer) if may_delete => step.advance(pointer, leader.retention).await,
            Some(pointer) => step.advance(pointer, Retention::default()).await,
        }
    }

    /// Restored metadata may have settings that keep less than the last ones did, until the brokers have reported.
    fn has_all_settings(&self, image: &ClusterImage) -> bool {
        first_awaited(image, [self.broker]).is_none()
    }

    /// Before the metadata was recovered. If not, it is no surprise that the store has nothing of the topic.
    fn may_have_been_tiered(&self, image: &ClusterImage, topic: TopicId) -> bool {
        let recovered = self.recovered.lock().unwrap_or_else(PoisonError::into_inner);
        recovered.incarnation() != image.incarnation()
            || recovered
                .topic_or_trashed(topic)
                .is_some_and(|topic| is_on(&topic.configs, REMOTE_STORAGE_ENABLE))
    }
}

/// Whether tiering was turned off, and the store has yet to get the empty manifest by which a recovery would know that.
#[must_use]
pub fn is_discard_unrecorded(pointer: &TierPointer) -> bool {
    pointer.manifest.is_none() && pointer.sequence > 1
}

impl<H: UploadHost> Step<'_, H> {
    fn sequence(&self) -> u64 {
        self.leader.tier.pointer.as_ref().map_or(0, |pointer| pointer.sequence)
    }

    async fn advance(&self, pointer: &TierPointer, retention: Retention) -> Result<bool, String> {
        let (host, &LeaderState { id, local_start, .. }) = (self.host, self.leader);
        let (manifest, is_lost) = (Entry::manifest_of(pointer)?, host.take_lost_list());
        let (mut list, mut start) = match manifest.filter(|_| !pointer.is_empty()) {
            None => (List::default(), pointer.start.max(local_start)),
            Some(_) if pointer.end < local_start => {
                return Err(format!(
                    "offsets {} to {} are neither in the log nor in the object store: elect a replica that has them, or delete the \
                     records before offset {local_start}",
                    pointer.end,
                    local_start.plus(-1)
                ));
            }
            Some(_) if is_lost => {
                let list = rebuild(&host.stored().await?, pointer)?;
                tracing::warn!(
                    partition =
                        self.image.topic(id.topic).map(|topic| format!("{}-{}", topic.name, id.partition)),
                    "a list of tiered objects is missing or damaged, and is rebuilt from their names"
                );
                (list, pointer.start)
            }
            Some(manifest) => (List::clone(&*host.get_list(pointer, &manifest).await?), pointer.start),
        };
        while let Some(page) = list.expire(&mut start, retention) {
            list.open(&*host.get_list(pointer, &page).await?);
        }
        if self.leader.has_lost_marker && !is_lost {
            let ended = host.end_transactions(pointer).await;
            ended.map_err(|why| format!("cannot end a transaction whose marker was lost: {why}"))?;
        }
        let listed = list.0.len();
        let uploaded = self.upload(&mut list).await;
        // What was uploaded before a failure counts, so that an unreliable store still makes progress.
        if is_lost || list.0.len() > listed || manifest.is_some_and(|manifest| manifest.start != start) {
            self.commit(list, &pointer.clone().starting_at(start)).await
        } else {
            uploaded.map(|()| false)
        }
    }

    /// Uploads what is due, and adds it to `list` in order. One object is read while those before it are being stored.
    async fn upload(&self, list: &mut List) -> Result<(), String> {
        let mut next_read = Some(Box::pin(self.read(self.leader.due.start)));
        let (mut puts, mut objects) = (VecDeque::new(), 0);
        poll_fn(|context| {
            loop {
                while puts.len() < PARALLEL
                    && let Some(read) = &mut next_read
                    && let Poll::Ready(object) = read.as_mut().poll(context)
                {
                    objects += 1;
                    next_read = match &object {
                        Ok(Some(object)) if objects < OBJECTS_PER_STEP => {
                            Some(Box::pin(self.read(object.entry.end)))
                        }
                        _ => None,
                    };
                    if let Some(object) = object.transpose() {
                        puts.push_back((Box::pin(self.put(object)), Poll::Pending));
                    }
                }
                for (put, result) in puts.iter_mut().filter(|(_, result)| result.is_pending()) {
                    *result = put.as_mut().poll(context);
                }
                let Some((_, oldest)) = puts.front() else {
                    return if next_read.is_some() { Poll::Pending } else { Poll::Ready(Ok(())) };
                };
                list.0.push(ready!(oldest.clone())?);
                puts.pop_front();
            }
        })
        .await
    }

    /// The object that begins at `start`; `None` if none is due.
    async fn read(&self, start: Offset) -> Result<Option<EncodedObject<H::Permit>>, String> {
        let &LeaderState { leader_epoch, due, bound, .. } = self.leader;
        if start >= due.end.min(bound) {
            return Ok(None);
        }
        let read = self.host.read_log(OffsetRange { start, end: bound }).await?;
        // A replica that no longer leads may have truncated its log and written other batches there.
        let read = if self.host.leadership().await == Some(leader_epoch) { read } else { None };
        let Some(LogRead { batches, next_offset: end, aborted, time, permit }) = read else {
            return Ok(None);
        };
        let (stamp, bytes) = (Stamp { leader_epoch, sequence: self.sequence() + 1 }, batches.clone());
        let encoded =
            H::compute(move || object::encode(stamp, OffsetRange { start, end }, &bytes, aborted, time));
        let (entry, trailer) =
            encoded.await.map_err(|why| format!("the log is damaged after offset {start}: {why}"))?;
        Ok(Some(EncodedObject { entry, parts: vec![batches, trailer], permit }))
    }

    /// A read's error takes its turn behind the objects that are being stored, so that those count.
    async fn put(&self, object: Result<EncodedObject<H::Permit>, String>) -> Result<Entry, String> {
        let EncodedObject { entry, parts, permit: _permit } = object?;
        self.host.put(&entry, parts).await.map(|()| entry)
    }

    async fn commit(&self, list: List, pointer: &TierPointer) -> Result<bool, String> {
        let stamp = Stamp { leader_epoch: self.leader.leader_epoch, sequence: pointer.sequence + 1 };
        let Sealed { uploads, list, pointer } = list.seal(pointer, stamp);
        for (entry, text) in uploads {
            self.host.put(&entry, vec![text]).await?;
        }
        if let Some(manifest) = Entry::manifest_of(&pointer)? {
            self.host.cache_list(&pointer, manifest, list);
        }
        self.propose(pointer).await
    }

    async fn propose(&self, to: TierPointer) -> Result<bool, String> {
        self.host.propose(TierChange::Move { from: self.sequence(), to }).await
    }
}
