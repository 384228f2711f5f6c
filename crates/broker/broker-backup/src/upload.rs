//! A leader's upload for one cut. One thread reads, while several objects are being written.

use std::{
    cell::{Cell, RefCell},
    hash::{DefaultHasher, Hasher as _},
    ops::Range,
    pin::pin,
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use semel_backup::{Copies, DataObject, Extent, KeyFile, OBJECT_BYTES, ObjectId, encode_copies, write_pages};
use semel_broker_bucket::Bucket;
use semel_broker_replicas::Integrity;
use semel_budget::{Permit, Principal};
use semel_cut::OWN_BYTES_MIN;
use semel_env::{Entropy as _, RealEntropy};
use semel_metadata::Record;
use semel_model::causes::one_line;
use semel_proto::{internal::v1::UploadCutResponse, metadata::encode_batch};

use crate::{
    Backups,
    held::{HeldLog, epoch_at, of},
    reader::{BatchReader, Stop},
};

const PARALLEL_PARTITIONS: usize = 32;
/// Of one partition.
const PARALLEL_OBJECTS: usize = 8;

pub(crate) struct Upload<'a> {
    backups: &'a Backups,
    bucket: Bucket,
    number: u64,
    repack_below: u64,
    /// By the monotonic clock.
    deadline: Cell<Duration>,
    /// The object that small extents go into.
    shared: RefCell<Option<DataObject>>,
    /// Shared objects that lists name already, and that are not known to be stored.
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
            shared: RefCell::default(),
            unwritten: RefCell::default(),
        })
    }

    pub(crate) async fn run(&self, mut logs: Vec<HeldLog>) -> UploadCutResponse {
        let uploads = stream::iter(&mut logs).map(|held| self.partition(held));
        let mut outcomes: Vec<_> = uploads.buffer_unordered(PARALLEL_PARTITIONS).collect().await;
        outcomes.push(self.write_shared().await);

        let (mut copies, mut pointers) = (Copies::new(), Vec::new());
        for HeldLog { partition, mut copy, epochs, pointer, .. } in logs {
            copy.drop_unwritten(&self.unwritten.borrow());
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
            let paged = write_pages(&self.bucket, &mut held.copy.log, || new_object(self.number)).await;
            paged.map_err(|error| self.store_failed(&error))?;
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

    async fn batches(&self, held: &mut HeldLog) -> Result<(), Stop> {
        let reader = BatchReader {
            slices: std::mem::take(&mut held.slices).into(),
            offsets: held.copy.end..held.end,
            epochs: &held.epochs,
            must_be_dense: held.is_compacted && !held.copy.is_of(&held.log),
            scrub: &|segment| Integrity(&held.partition).scrub_segment(segment).unwrap_or(false),
        };
        let is_own = held.copy.takes_own_objects(reader.bytes_left() as u64);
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
            self.store(pieces, offsets, is_own).await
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
            file.extents.push(self.store(vec![bytes], covered, file.size >= OWN_BYTES_MIN).await?);
        }
        Ok(())
    }

    /// The memory for the next read.
    async fn reserve(&self, bytes_left: usize) -> Result<Permit, Stop> {
        // Lets the last read's write begin.
        tokio::task::yield_now().await;
        let permit =
            self.backups.upload_bytes.of(Principal::Node).acquire(bytes_left.min(OBJECT_BYTES)).await;
        if self.backups.clock.monotonic() < self.deadline.get() { Ok(permit) } else { Err(Stop::OutOfTime) }
    }

    async fn store(&self, pieces: Vec<Bytes>, covered: Range<i64>, is_own: bool) -> Result<Extent, Stop> {
        if is_own {
            let (object, extent) = DataObject::single(new_object(self.number), pieces, covered);
            return self.write(object).await.map(|()| extent);
        }
        let mut object = self.shared.take().unwrap_or_else(|| DataObject::new(new_object(self.number)));
        // A piece may be a small part of its buffer.
        let extent = object.add(vec![pieces.concat().into()], covered);
        let size = object.size();
        self.shared.replace(Some(object));
        if size >= OBJECT_BYTES {
            let _permit = self.backups.upload_bytes.of(Principal::Node).charge(size);
            self.write_shared().await?;
        }
        Ok(extent)
    }

    async fn write_shared(&self) -> Result<(), Stop> {
        let Some(object) = self.shared.take() else { return Ok(()) };
        let id = object.id;
        self.unwritten.borrow_mut().push(id);
        self.write(object).await?;
        self.unwritten.borrow_mut().retain(|other| *other != id);
        Ok(())
    }

    async fn write(&self, object: DataObject) -> Result<(), Stop> {
        let size = object.write(&self.bucket).await.map_err(|error| self.store_failed(&error))?;
        self.backups.metrics.uploaded_bytes.inc_by(size);
        Ok(())
    }

    /// The cut is lost, so the other partitions stop too.
    fn store_failed(&self, error: &semel_backup::Error) -> Stop {
        self.deadline.set(Duration::ZERO);
        Stop::Failed(error.to_string())
    }
}
