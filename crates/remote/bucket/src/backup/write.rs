//! Writing data objects, pages and cuts.

use std::ops::Range;

use bytes::Bytes;
use semel_object_storage::cut::total_bytes;

use crate::{
    Bucket,
    backup::{
        CutManifest, Error, Extent, ObjectId, encode_cut,
        format::{DATA_HEADER, encode},
    },
};

/// The size at which a data object is full.
pub const OBJECT_BYTES: usize = 8 << 20;

/// So many extents of one depth become a page. A partition's entry thus grows with the logarithm of its size.
const PAGE_ENTRIES: usize = 16;

/// A data object that is being filled.
#[derive(Debug)]
pub struct DataObject {
    /// Its name.
    pub id: ObjectId,
    pub(crate) pieces: Vec<Bytes>,
    size: usize,
}

impl DataObject {
    /// An empty one.
    #[must_use]
    pub fn new(id: ObjectId) -> Self {
        Self { id, pieces: vec![Bytes::from_static(DATA_HEADER)], size: DATA_HEADER.len() }
    }

    /// One with a single extent.
    #[must_use]
    pub fn single(id: ObjectId, pieces: Vec<Bytes>, covered: Range<i64>) -> (Self, Extent) {
        let mut object = Self::new(id);
        let extent = Extent { is_shared: false, ..object.add(pieces, covered) };
        (object, extent)
    }

    /// Adds an extent, which is valid once the object is written.
    pub fn add(&mut self, pieces: Vec<Bytes>, covered: Range<i64>) -> Extent {
        let len: usize = pieces.iter().map(Bytes::len).sum();
        // A batch is smaller than 2 GiB.
        let extent = Extent {
            object: self.id,
            position: self.size as u32,
            len: len as u32,
            crc: pieces.iter().fold(0, |crc, piece| crc32c::crc32c_append(crc, piece)),
            start: covered.start,
            end: covered.end,
            depth: 0,
            bytes: len as u64,
            is_shared: true,
        };
        self.size += len;
        self.pieces.extend(pieces);
        extent
    }

    /// Whether it has no extent.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.size == DATA_HEADER.len()
    }

    /// In bytes.
    #[must_use]
    pub const fn size(&self) -> usize {
        self.size
    }

    /// Returns its size.
    pub async fn write(self, bucket: &Bucket) -> Result<u64, Error> {
        bucket.put(&self.id.key(), self.pieces).await?;
        Ok(self.size as u64)
    }
}

/// Moves extents of a log into pages, as far as they fill them. The list is valid once `object` is written.
pub fn fold_pages(log: &mut Vec<Extent>, object: &mut DataObject) {
    fn fills_page(row: &[Extent]) -> bool {
        row.iter().all(|extent| !extent.is_shared && extent.depth == row[0].depth)
    }
    while let Some(at) = log.windows(PAGE_ENTRIES).position(fills_page) {
        let entries = log[at..at + PAGE_ENTRIES].to_vec();
        let page = object.add(vec![encode(&entries)], entries[0].start..entries[PAGE_ENTRIES - 1].end);
        let (depth, bytes) = (entries[0].depth.saturating_add(1), total_bytes(&entries));
        log.splice(at..at + PAGE_ENTRIES, [Extent { depth, bytes, is_shared: false, ..page }]);
    }
}

/// Makes a cut count. Returns the size of its object.
pub async fn write_cut(bucket: &Bucket, cut: &CutManifest) -> Result<u64, Error> {
    let bytes = encode_cut(cut)?;
    bucket.put(&cut.name.key(), vec![bytes.clone()]).await?;
    Ok(bytes.len() as u64)
}
