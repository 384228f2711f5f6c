//! A leader's upload for one cut. One thread reads, while several objects are being written.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    hash::{DefaultHasher, Hasher as _},
    ops::Range,
    pin::pin,
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use semel_broker_replicas::Integrity;
use semel_bucket::backup::{
    Copies, DataObject, Extent, KeyFile, OBJECT_BYTES, ObjectId, encode_copies, fold_pages,
};
use semel_env::{Entropy as _, RealEntropy};
use semel_metadata::{Record, config::broker::SEMEL_BACKUP_MAX_BYTES_PER_SECOND};
use semel_model::{TopicId, causes::one_line};
use semel_object_storage::cut::OWN_BYTES_MIN;
use semel_proto::{internal::v1::UploadCutResponse, metadata::encode_batch};
use semel_runtime::budget::{Permit, Principal};
use tokio::time::timeout;

use crate::{
    backup::{
        Backups,
        held::{HeldLog, epoch_at, of},
        reader::{BatchReader, Stop},
    },
    bucket::Bucket,
};

const PARALLEL_PARTITIONS: usize = 32;
/// Of one partition.
const PARALLEL_OBJECTS: usize = 8;
/// A larger extent gets an object of its own, which spares a copy.
const PACKED_EXTENT_BYTES_MAX: usize = OBJECT_BYTES / 2;
/// Of all packs that are being filled.
const PACK_BYTES: usize = 2 * OBJECT_BYTES;

/// Which object an extent goes into.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    /// With those of any topic, until it is uploaded again.
    Shared,
    /// With those of its topic.
    Packed(TopicId),
    Alone,
}

pub(crate) struct Upload<'a> {
    backups: &'a Backups,
    bucket: Bucket,
    number: u64,
    repack_below: u64,
    /// By the monotonic clock.
    deadline: Cell<Duration>,
    /// The objects that small extents go into.
    packs: RefCell<BTreeMap<Place, DataObject>>,
    /// Packs that lists name already, and that are not known to be stored.
    unwritten: RefCell<Vec<ObjectId>>,
}

pub(crate) fn new_object(cut: u64) -> ObjectId {
    ObjectId { cut, id: RealEntropy.next_u64() }
}

impl<'a> Upload<'a> {
    pub(crate) fn new(
        backups: &'a Backups,
        number: u64,
        repack_below: u64,
        time_limit: Duration,
    ) -> Result<Self, String> {
        Ok(Self {
            backups,
            bucket: backups.storage.claimed()?,
            number,
            repack_below,
            deadline: Cell::new(backups.clock.monotonic().saturating_add(time_limit)),
            packs: RefCell::default(),
            unwritten: RefCell::default(),
        })
    }

    pub(crate) async fn run(&self, mut logs: Vec<HeldLog>) -> UploadCutResponse {
        let uploads = stream::iter(&mut logs).map(|held| self.partition(held));
        let mut outcomes: Vec<_> = uploads.buffer_unordered(PARALLEL_PARTITIONS).collect().await;
        let packs = stream::iter(self.packs.take().into_values()).map(|pack| self.write_pack(pack));
        outcomes.extend(packs.buffer_unordered(PARALLEL_PARTITIONS).collect::<Vec<_>>().await);
        logs.iter_mut().for_each(|held| held.copy.drop_unwritten(&self.unwritten.borrow()));
        if self.unwritten.borrow().is_empty() {
            let topics = logs.chunk_by_mut(|one, next| one.partition.id.topic == next.partition.id.topic);
            let pages = stream::iter(topics).map(|logs| self.pages(logs));
            outcomes.extend(pages.buffer_unordered(PARALLEL_PARTITIONS).collect::<Vec<_>>().await);
        }
        if outcomes.iter().all(Result::is_ok) {
            *self.backups.uploaded_at.lock() = Some(self.backups.clock.now());
        }

        let (mut copies, mut pointers) = (Copies::new(), Vec::new());
        for HeldLog { partition, mut copy, epochs, pointer, .. } in logs {
            copy.last_epoch = epoch_at(&epochs, copy.end.plus(-1));
            copies.insert(partition.id, copy);
            pointers.push(Record::Tier(partition.id, pointer));
        }
        UploadCutResponse {
            copies: encode_copies(&copies),
            tier_pointers: encode_batch(&pointers),
            is_out_of_time: outcomes.contains(&Err(Stop::OutOfTime)) || !self.unwritten.borrow().is_empty(),
            error: outcomes.into_iter().find_map(|outcome| match outcome {
                Err(Stop::Failed(why)) => Some(why),
                _ => None,
            }),
        }
    }

    async fn partition(&self, held: &mut HeldLog) -> Result<(), Stop> {
        let upload = async {
            self.batches(held).await?;
            self.keys(held).await
        };
        upload.await.map_err(|stop| match stop {
            Stop::OutOfTime => Stop::OutOfTime,
            Stop::Compacted => {
                held.copy.restart(&held.log);
                Stop::Failed(of(&held.partition, "it was compacted, so the next cut copies all of it"))
            }
            Stop::Failed(why) => Stop::Failed(of(&held.partition, &why)),
        })
    }

    /// Writes the pages that the lists of one topic fill.
    async fn pages(&self, logs: &mut [HeldLog]) -> Result<(), Stop> {
        let mut object = DataObject::new(new_object(self.number));
        let mut lists: Vec<_> = logs.iter().map(|held| held.copy.log.clone()).collect();
        lists.iter_mut().for_each(|list| fold_pages(list, &mut object));
        if !object.is_empty() {
            self.write(object).await?;
            logs.iter_mut().zip(lists).for_each(|(held, list)| held.copy.log = list);
        }
        Ok(())
    }

    async fn batches(&self, held: &mut HeldLog) -> Result<(), Stop> {
        let reader = BatchReader {
            slices: std::mem::take(&mut held.slices).into(),
            offsets: held.copy.end..held.end,
            epochs: &held.epochs,
            must_be_dense: held.is_compacted && !held.copy.is_of(&held.log),
            scrub: &|segment| Integrity(&held.partition).scrub_segment(segment).unwrap_or(false),
        };
        let place = match held.copy.takes_lasting(reader.bytes_left() as u64, held.lasting_bytes_min) {
            true if held.can_be_packed => Place::Packed(held.partition.id.topic),
            true => Place::Alone,
            false => Place::Shared,
        };
        // An error takes its turn behind the objects that are being written, so that those count.
        let reads = stream::try_unfold(reader, |mut reader| async move {
            if reader.offsets.is_empty() {
                return Ok::<_, Stop>(None);
            }
            let permit = self.reserve(reader.bytes_left()).await?;
            Ok(Some(((reader.read(OBJECT_BYTES)?, permit), reader)))
        });
        let writes = reads.map(|read| async move {
            let ((pieces, offsets), _permit) = read?;
            self.store(pieces, offsets, place).await
        });
        let mut extents = pin!(writes.buffered(PARALLEL_OBJECTS));
        while let Some(extent) = extents.try_next().await? {
            held.copy.push(extent);
        }
        Ok(())
    }

    async fn keys(&self, held: &mut HeldLog) -> Result<(), Stop> {
        let (copy, keys) = (&mut held.copy, held.keys.take());
        let Some(keys) = keys else {
            copy.key_files.clear();
            return Ok(());
        };
        // In this order, a run that is found damaged in between is listed as damaged.
        let (runs, (name, manifest)) = (keys.runs(), keys.manifest());
        // A build that hashes differently just uploads it again.
        let mut hasher = DefaultHasher::new();
        hasher.write(&manifest);
        let mut files =
            vec![copy.key_file(name.to_owned(), hasher.finish(), manifest.len() as u64, self.repack_below)];
        // Each replica names its own runs.
        let version = self.backups.membership.id.0.cast_unsigned().into();
        files
            .extend(runs.iter().map(|run| copy.key_file(run.name(), version, run.size(), self.repack_below)));
        copy.key_files = files;

        let piece = |at: usize| manifest.slice(at..manifest.len().min(at + OBJECT_BYTES));
        self.file(&mut copy.key_files[0], |at| Ok(piece(at as usize))).await?;
        for (file, run) in copy.key_files[1..].iter_mut().zip(runs) {
            self.file(file, |at| run.read(at, OBJECT_BYTES).map_err(|error| one_line(&error))).await?;
        }
        Ok(())
    }

    async fn file(
        &self,
        file: &mut KeyFile,
        read: impl Fn(u64) -> Result<Bytes, String>,
    ) -> Result<(), Stop> {
        while let at = file.copied()
            && at < file.size
        {
            let _permit = self.reserve((file.size - at) as usize).await?;
            let bytes = read(at).map_err(Stop::Failed)?;
            let covered = at.cast_signed()..at.cast_signed() + bytes.len() as i64;
            let place = if file.size >= OWN_BYTES_MIN { Place::Alone } else { Place::Shared };
            file.extents.push(self.store(vec![bytes], covered, place).await?);
        }
        Ok(())
    }

    /// The memory for the next read.
    async fn reserve(&self, bytes_left: usize) -> Result<Permit, Stop> {
        // Lets the last read's write begin.
        tokio::task::yield_now().await;
        let Backups { upload_bytes, throttle, membership, clock, .. } = self.backups;
        let (bytes, time_left) =
            (bytes_left.min(OBJECT_BYTES), || self.deadline.get().saturating_sub(clock.monotonic()));
        let permit = upload_bytes.of(Principal::Node).acquire(bytes).await;
        let rate = || membership.settings.value(SEMEL_BACKUP_MAX_BYTES_PER_SECOND).unsigned_abs();
        let is_admitted =
            !time_left().is_zero() && timeout(time_left(), throttle.admit(bytes as u64, rate)).await.is_ok();
        if is_admitted && !time_left().is_zero() { Ok(permit) } else { Err(Stop::OutOfTime) }
    }

    async fn store(&self, pieces: Vec<Bytes>, covered: Range<i64>, place: Place) -> Result<Extent, Stop> {
        let size: usize = pieces.iter().map(Bytes::len).sum();
        if place == Place::Alone || place != Place::Shared && size > PACKED_EXTENT_BYTES_MAX {
            let (object, extent) = DataObject::single(new_object(self.number), pieces, covered);
            return self.write(object).await.map(|()| extent);
        }
        let (extent, full) = {
            let mut packs = self.packs.borrow_mut();
            let pack = packs.entry(place).or_insert_with(|| DataObject::new(new_object(self.number)));
            // A piece may be a small part of its buffer.
            let extent = pack.add(vec![pieces.concat().into()], covered);
            let is_full = packs.values().map(DataObject::size).sum::<usize>() >= PACK_BYTES;
            let largest =
                packs.iter().filter(|_| is_full).max_by_key(|(_, pack)| pack.size()).map(|(place, _)| *place);
            (extent, largest.and_then(|place| packs.remove(&place)))
        };
        if let Some(pack) = full {
            let _permit = self.backups.upload_bytes.of(Principal::Node).charge(pack.size());
            self.write_pack(pack).await?;
        }
        Ok(Extent { is_shared: place == Place::Shared, ..extent })
    }

    async fn write_pack(&self, pack: DataObject) -> Result<(), Stop> {
        let id = pack.id;
        self.unwritten.borrow_mut().push(id);
        self.write(pack).await?;
        self.unwritten.borrow_mut().retain(|other| *other != id);
        Ok(())
    }

    async fn write(&self, object: DataObject) -> Result<(), Stop> {
        let size = object.write(&self.bucket).await.map_err(|error| self.store_failed(&error))?;
        self.backups.metrics.uploaded_bytes.inc_by(size);
        Ok(())
    }

    /// The cut is lost, so the other partitions stop too.
    fn store_failed(&self, error: &semel_bucket::backup::Error) -> Stop {
        self.deadline.set(Duration::ZERO);
        Stop::Failed(error.to_string())
    }
}
