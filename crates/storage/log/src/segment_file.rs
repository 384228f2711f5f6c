//! A segment's file, whose last bytes may be in memory.
//!
//! The active segment keeps what was appended lately in a ring, which serves the journal, consumers and followers without a system
//! call. An append may also be *deferred*: it is only in the ring then, and reaches the file with those that follow it.
//!
//! Invariants:
//! - Only reads see deferred bytes without writing them. Every other call writes them out first.
//! - They lie in allocated space, so a full disk cannot refuse them. After an error they stay in the ring.
//! - Nothing is written when it is dropped: by then the name may be another log's.

use std::{
    collections::VecDeque,
    fmt,
    fs::File,
    io::{self, IoSlice},
    ops::Range,
    os::fd::BorrowedFd,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use semel_env::{Disk, DiskFile};
use semel_model::Timestamp;

use crate::buffers::{BufferPool, Lease};

/// Whoever holds the ring for longer waits for the disk.
const PATIENCE: Duration = Duration::from_millis(5);

/// The file of a segment. Shared between threads.
pub struct SegmentFile<D: Disk> {
    file: D::File,
    ring: Mutex<Ring>,
    /// Whether the ring has memory, for those that must not wait for it.
    is_buffered: AtomicBool,
}

/// The last bytes of a segment.
#[derive(Default)]
struct Ring {
    bytes: VecDeque<u8>,
    /// The position behind them.
    end: u64,
    /// How many of the last ones the file lacks.
    deferred: usize,
    /// Up to where a write cannot lack space.
    allocated: u64,
    /// The bytes that have come since the last [`SegmentFile::trim`].
    recent: usize,
    lease: Option<Lease>,
}

impl Ring {
    fn capacity(&self) -> usize {
        self.lease.as_ref().map_or(0, Lease::bytes)
    }

    fn start(&self) -> u64 {
        self.end - self.bytes.len() as u64
    }

    /// The bytes of a range, if it has all of them.
    fn get(&self, range: Range<u64>) -> Option<[&[u8]; 2]> {
        if range.is_empty() || range.start < self.start() || range.end > self.end {
            return None;
        }
        let (from, to) = ((range.start - self.start()) as usize, (range.end - self.start()) as usize);
        let (first, second) = self.bytes.as_slices();
        let split = first.len();
        Some([
            &first[from.min(split)..to.min(split)],
            &second[from.saturating_sub(split)..to.saturating_sub(split)],
        ])
    }

    /// Grows with the log's rate, as far as the pool allows. Returns whether `len` more bytes belong in it.
    fn admits(&mut self, pool: &Arc<BufferPool>, len: usize) -> bool {
        if len > pool.append_bytes_max() {
            return false;
        }
        self.recent = self.recent.saturating_add(len);
        if self.recent > self.capacity() && pool.grow(&mut self.lease, len) {
            self.bytes.reserve_exact(self.capacity() - self.bytes.len());
        }
        len <= self.capacity()
    }

    /// The bytes that make room must be in the file.
    fn push(&mut self, position: u64, parts: [&[u8]; 2]) {
        if position != self.end {
            self.bytes.clear();
        }
        let len = parts[0].len() + parts[1].len();
        self.keep_last(self.capacity() - len);
        parts.into_iter().for_each(|part| self.bytes.extend(part));
        self.end = position + len as u64;
    }

    fn keep_last(&mut self, len: usize) {
        assert!(len >= self.deferred, "deferred bytes must stay in memory");
        self.bytes.drain(..self.bytes.len().saturating_sub(len));
    }

    fn write_out(&mut self, file: &impl DiskFile) -> io::Result<()> {
        let start = self.end - self.deferred as u64;
        if let Some(parts) = self.get(start..self.end) {
            file.write_all_vectored_at(&mut parts.map(IoSlice::new), start)?;
            self.deferred = 0;
        }
        Ok(())
    }
}

impl<D: Disk> SegmentFile<D> {
    /// With nothing in memory.
    pub fn new(file: D::File) -> Self {
        Self { file, ring: Mutex::default(), is_buffered: AtomicBool::new(false) }
    }

    fn ring(&self) -> MutexGuard<'_, Ring> {
        self.ring.try_lock_for(PATIENCE).unwrap_or_else(|| semel_env::blocking(|| self.ring.lock()))
    }

    pub(crate) fn is_buffered(&self) -> bool {
        self.is_buffered.load(Ordering::Acquire)
    }

    /// Sets the space of a range aside, which must begin at the segment's end. Appends into it can be deferred, if the file system allows.
    pub(crate) fn allocate(&self, range: Range<u64>) {
        if self.file.reserve(range.start, range.end - range.start).is_ok_and(|is_certain| is_certain) {
            self.ring().allocated = range.end;
        }
    }

    /// Appends at the segment's end, which is `position`; one caller at a time. Returns whether the ring has begun to hold memory.
    ///
    /// After an error the file may have a part of the bytes, and the ring has none.
    pub(crate) fn append(
        &self,
        position: u64,
        parts: [&[u8]; 2],
        pool: Option<&Arc<BufferPool>>,
        may_defer: bool,
    ) -> io::Result<bool> {
        let (len, mut ring) = (parts[0].len() + parts[1].len(), self.ring());
        let is_kept = pool.is_some_and(|pool| ring.admits(pool, len));
        if is_kept && may_defer && position + len as u64 <= ring.allocated {
            if ring.deferred + len > ring.capacity() {
                ring.write_out(&self.file)?;
            }
            ring.push(position, parts);
            ring.deferred += len;
        } else {
            ring.write_out(&self.file)?;
            MutexGuard::unlocked(&mut ring, || {
                self.file.write_all_vectored_at(&mut parts.map(IoSlice::new), position)
            })?;
            if is_kept && len <= ring.capacity() {
                ring.push(position, parts);
            }
        }
        let is_first = ring.lease.is_some() && !self.is_buffered();
        if is_first {
            self.is_buffered.store(true, Ordering::Release);
        }
        Ok(is_first)
    }

    /// Writes the deferred bytes to the file.
    pub(crate) fn write_out(&self) -> io::Result<()> {
        self.written().map(drop)
    }

    fn written(&self) -> io::Result<&D::File> {
        self.ring().write_out(&self.file).map(|()| &self.file)
    }

    /// Writes the deferred bytes out, and gives back the memory that the appends since the last call did not need.
    pub(crate) fn trim(&self) -> io::Result<()> {
        let ring = &mut *self.ring();
        ring.write_out(&self.file)?;
        match (std::mem::take(&mut ring.recent), &mut ring.lease) {
            (0, _) | (_, None) => self.free(ring),
            (recent, Some(lease)) => {
                let capacity = lease.shrink_to(recent.saturating_mul(2));
                ring.keep_last(capacity);
                ring.bytes.shrink_to(capacity);
            }
        }
        Ok(())
    }

    /// Writes the deferred bytes out, and gives back all memory.
    pub(crate) fn release(&self) -> io::Result<()> {
        let ring = &mut *self.ring();
        ring.write_out(&self.file).map(|()| self.free(ring))
    }

    fn free(&self, ring: &mut Ring) {
        *ring = Ring { allocated: ring.allocated, ..Ring::default() };
        self.is_buffered.store(false, Ordering::Release);
    }

    /// Whether all of a range is in memory, and so is as it was appended.
    pub(crate) fn is_in_memory(&self, range: Range<u64>) -> bool {
        self.is_buffered() && self.ring().get(range).is_some()
    }

    /// Whether the file lacks some of a range, all of which is in memory.
    pub(crate) fn is_deferred(&self, range: Range<u64>) -> bool {
        let ring = self.ring();
        range.end > ring.end - ring.deferred as u64 && ring.get(range).is_some()
    }

    /// The descriptor for sending the bytes before `end`, which stays open while it is held.
    pub(crate) fn descriptor_up_to(&self, end: u64) -> Option<Arc<File>> {
        let mut ring = self.ring();
        if end > ring.end - ring.deferred as u64 {
            ring.write_out(&self.file).ok()?;
        }
        drop(ring);
        self.file.descriptor()
    }

    /// Adds the `len` bytes from `position` on to `out`. After an error, `out` may have grown all the same.
    pub fn read_onto(&self, out: &mut Vec<u8>, position: u64, len: usize) -> io::Result<()> {
        if let Some(parts) = self.ring().get(position..position + len as u64) {
            parts.into_iter().for_each(|part| out.extend_from_slice(part));
            return Ok(());
        }
        let start = out.len();
        out.resize(start + len, 0);
        self.read_exact_at(&mut out[start..], position)
    }
}

impl<D: Disk> DiskFile for SegmentFile<D> {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let ring = self.ring();
        if let Some([first, second]) =
            ring.get(offset..ring.end.min(offset.saturating_add(buffer.len() as u64)))
        {
            buffer[..first.len()].copy_from_slice(first);
            buffer[first.len()..][..second.len()].copy_from_slice(second);
            return Ok(first.len() + second.len());
        }
        drop(ring);
        self.file.read_at(buffer, offset)
    }

    fn read_vec_at(&self, len: usize, offset: u64) -> io::Result<Vec<u8>> {
        let (ring, end) = (self.ring(), offset.saturating_add(len as u64));
        if let Some(parts) = ring.get(offset..end) {
            return Ok(parts.concat());
        }
        let is_in_file = ring.deferred == 0 || end <= ring.end - ring.deferred as u64;
        drop(ring);
        if is_in_file {
            return self.file.read_vec_at(len, offset);
        }
        let mut bytes = Vec::new();
        self.read_onto(&mut bytes, offset, len).map(|()| bytes)
    }

    fn page_in(&self, offset: u64, len: u64) {
        if !self.is_in_memory(offset..offset + len) {
            self.file.page_in(offset, len);
        }
    }

    fn write_all_vectored_at(&self, parts: &mut [IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.release()?;
        self.file.write_all_vectored_at(parts, offset)
    }

    fn write_again_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.release()?;
        self.file.write_again_at(bytes, offset)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.release()?;
        self.ring().allocated = 0;
        self.file.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.written()?.len()
    }

    fn sync_data(&self) -> io::Result<()> {
        self.written()?.sync_data()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.written()?.sync_all()
    }

    fn write_back(&self, range: Range<u64>, waits: bool) -> io::Result<()> {
        self.written()?.write_back(range, waits)
    }

    fn modified(&self) -> io::Result<Timestamp> {
        self.written()?.modified()
    }

    fn set_modified(&self, time: Timestamp) -> io::Result<()> {
        self.written()?.set_modified(time)
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        self.written().ok()?.as_fd()
    }
}

impl<D: Disk> fmt::Debug for SegmentFile<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.file.fmt(f)
    }
}
