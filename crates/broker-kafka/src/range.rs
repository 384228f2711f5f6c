//! Batches that leave by `sendfile`.

use std::{fs::File, sync::Arc};
use std::{io, os::fd::BorrowedFd};

use semel_broker_ops::Slice;
use semel_env::DiskFile as _;
use semel_kafka_gateway::FileRange;
use semel_kafka_wire::{External, Records};

/// Whole batches in a file.
pub struct Range(Slice);

impl Range {
    /// Adds batches to the ranges of a response, and gives what stands for them in it.
    pub(crate) fn push(ranges: &mut Vec<Self>, batches: Slice) -> Records {
        let external = External { token: u32::try_from(ranges.len()).unwrap_or(u32::MAX), len: batches.len };
        ranges.push(Self(batches));
        Records::External(external)
    }
}

impl FileRange for Range {
    fn position(&self) -> u64 {
        self.0.position
    }

    fn len(&self) -> u64 {
        u64::from(self.0.len)
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    fn descriptor(&self) -> Option<Arc<File>> {
        self.0.file.descriptor()
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.0.file.read_at(buffer, position)
    }
}
