//! The memory in which active segments keep their [last bytes](crate::segment_file): one pool for a broker, and a list of the
//! segments that hold some for each directory.

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use parking_lot::Mutex;
use semel_env::Disk;
use semel_model::TopicPartition;

use crate::segment_file::SegmentFile;

/// A buffer begins with one part in so many of the largest.
const SMALLEST: usize = 256;

/// A bound on the memory of all segments. Nothing waits for it: a log that gets none writes to its file.
#[derive(Debug)]
pub struct BufferPool {
    limit: usize,
    buffer_bytes_max: usize,
    used: AtomicUsize,
    holders: AtomicUsize,
}

/// One segment's part of the pool.
#[derive(Debug)]
pub(crate) struct Lease {
    pool: Arc<BufferPool>,
    bytes: usize,
}

impl BufferPool {
    /// A pool of `limit` bytes, of which one segment gets at most `buffer_bytes_max`.
    #[must_use]
    pub fn new(limit: usize, buffer_bytes_max: usize) -> Arc<Self> {
        Arc::new(Self { limit, buffer_bytes_max, used: AtomicUsize::new(0), holders: AtomicUsize::new(0) })
    }

    /// The bytes that segments hold.
    #[must_use]
    pub fn used(&self) -> usize {
        self.used.load(Relaxed)
    }

    /// A larger append is worth a write of its own.
    pub(crate) const fn append_bytes_max(&self) -> usize {
        self.buffer_bytes_max / 2
    }

    /// Doubles a lease, or makes one for `len` bytes, within an equal share of the pool. Returns whether it did.
    pub(crate) fn grow(self: &Arc<Self>, lease: &mut Option<Lease>, len: usize) -> bool {
        let held = lease.as_ref().map_or(0, Lease::bytes);
        let bytes = (2 * held).max(len.next_power_of_two()).max(self.buffer_bytes_max / SMALLEST);
        let is_fair = || bytes <= self.limit / self.holders.load(Relaxed).max(1);
        let take = |used: usize| Some(used + bytes - held).filter(|used| *used <= self.limit);
        if bytes > self.buffer_bytes_max
            || !is_fair()
            || self.used.try_update(Relaxed, Relaxed, take).is_err()
        {
            return false;
        }
        let first = || {
            self.holders.fetch_add(1, Relaxed);
            Lease { pool: self.clone(), bytes }
        };
        lease.get_or_insert_with(first).bytes = bytes;
        true
    }
}

impl Lease {
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Gives back what `needed` bytes leave, and what is beyond twice an equal share. Returns the bytes that stay.
    pub(crate) fn shrink_to(&mut self, needed: usize) -> usize {
        let pool = &self.pool;
        let share = pool.limit / pool.holders.load(Relaxed).max(1);
        let bytes = needed.min(share).next_power_of_two().min(self.bytes);
        pool.used.fetch_sub(self.bytes - bytes, Relaxed);
        self.bytes = bytes;
        bytes
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.pool.used.fetch_sub(self.bytes, Relaxed);
        self.pool.holders.fetch_sub(1, Relaxed);
    }
}

/// The segments of one directory that hold memory. It keeps the deferred bytes of a log that was dropped.
#[derive(Debug)]
pub(crate) struct Buffers<D: Disk> {
    pub pool: OnceLock<Arc<BufferPool>>,
    /// Never held during a write.
    files: Mutex<BTreeMap<TopicPartition, Arc<SegmentFile<D>>>>,
}

impl<D: Disk> Buffers<D> {
    pub(crate) const fn new() -> Self {
        Self { pool: OnceLock::new(), files: Mutex::new(BTreeMap::new()) }
    }

    /// An earlier segment of that log must have been released.
    pub(crate) fn add(&self, id: TopicPartition, file: &Arc<SegmentFile<D>>) {
        self.files.lock().insert(id, file.clone());
    }

    /// Writes out a log's deferred bytes, and takes its memory. The log must not be appended to meanwhile.
    pub(crate) fn release(&self, id: TopicPartition) -> io::Result<()> {
        let Some(file) = self.files.lock().get(&id).cloned() else { return Ok(()) };
        file.release()?;
        self.remove(id);
        Ok(())
    }

    pub(crate) fn remove(&self, id: TopicPartition) {
        self.files.lock().remove(&id);
    }

    /// [Trims](SegmentFile::trim) each. Errors: the first one, after all were tried.
    pub(crate) fn trim(&self) -> io::Result<()> {
        let files: Vec<_> = self.files.lock().values().cloned().collect();
        let failures: Vec<_> = files.iter().filter_map(|file| file.trim().err()).collect();
        self.files.lock().retain(|_, file| file.is_buffered());
        failures.into_iter().next().map_or(Ok(()), Err)
    }
}
