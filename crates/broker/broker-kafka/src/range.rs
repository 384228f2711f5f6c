//! Batches that stay in their log until they are sent.

use std::{fs::File, sync::Arc};
use std::{io, os::fd::BorrowedFd};

use semel_broker_ops::{Slice, Splice};
use semel_kafka_gateway::FileRange;
use semel_kafka_wire::{External, Records};

/// Whole batches in a file, or what is sent in their place.
pub struct Range(Slice, Option<Splice>);

impl Range {
    /// Adds batches to the ranges of a response, and gives what stands for them in it.
    pub(crate) fn push(ranges: &mut Vec<Self>, batches: Slice) -> Records {
        Self::push_spliced(ranges, batches, None)
    }

    pub(crate) fn push_spliced(ranges: &mut Vec<Self>, batches: Slice, splice: Option<Splice>) -> Records {
        let splice = match splice.map(Splice::into_bytes) {
            Some(Ok(bytes)) => return Records::Bytes(bytes),
            other => other.and_then(Result::err),
        };
        let len = splice.as_ref().map_or(batches.len, Splice::size);
        let external = External { token: u32::try_from(ranges.len()).unwrap_or(u32::MAX), len };
        ranges.push(Self(batches, splice));
        Records::External(external)
    }
}

impl FileRange for Range {
    fn position(&self) -> u64 {
        if self.1.is_some() { 0 } else { self.0.position }
    }

    fn len(&self) -> u64 {
        u64::from(self.1.as_ref().map_or(self.0.len, Splice::size))
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    fn descriptor(&self) -> Option<Arc<File>> {
        self.1.is_none().then(|| self.0.descriptor())?
    }

    fn read_onto(&self, out: &mut Vec<u8>, position: u64, len: usize) -> io::Result<()> {
        match &self.1 {
            Some(splice) => splice.read_onto(&self.0, out, position, len),
            None => self.0.file.read_onto(out, position, len),
        }
    }
}
