//! Reading a backup. This needs no cluster.

use bytes::Bytes;
use futures::future::BoxFuture;
use semel_metadata::ClusterImage;
use semel_object_storage::cut::covers;

use crate::{
    Bucket,
    backup::{CutManifest, CutName, Error, Extent, PartitionCopy, decode_cut, format::decode, oldest_cut},
};

const CUT_BYTES_MAX: u64 = 1 << 30;

/// Reads and checks a cut's own object.
pub fn read_cut(bucket: &Bucket, name: CutName) -> BoxFuture<'_, Result<CutManifest, Error>> {
    Box::pin(async move { decode_cut(name, &bucket.get(&name.key(), CUT_BYTES_MAX).await?) })
}

/// Reads and checks an extent.
pub async fn read_extent(bucket: &Bucket, extent: &Extent) -> Result<Bytes, Error> {
    if extent.len == 0 {
        return Ok(Bytes::new());
    }
    let (key, range) = (extent.object.key(), extent.range());
    let bytes = match bucket.get_range(&key, range.clone()).await {
        Ok(bytes) => bytes,
        // Stores differ in how they refuse a range beyond an object's end.
        Err(error)
            if !error.is_not_found()
                && !error.is_unavailable()
                && bucket.get(&key, range.end - 1).await.is_ok() =>
        {
            return Err(Error::Damaged { key, reason: "it is truncated" });
        }
        Err(error) => return Err(error.into()),
    };
    if crc32c::crc32c(&bytes) != extent.crc {
        return Err(Error::Damaged { key, reason: "its checksum does not match" });
    }
    Ok(bytes)
}

/// The metadata at a cut.
pub fn read_image<'a>(
    bucket: &'a Bucket,
    cut: &'a CutManifest,
) -> BoxFuture<'a, Result<ClusterImage, Error>> {
    Box::pin(async move {
        let mut bytes = Vec::new();
        for extent in &cut.image {
            bytes.extend_from_slice(&read_extent(bucket, extent).await?);
        }
        semel_proto::metadata::decode_image(bytes.into())
            .map_err(|_| Error::Unsupported { key: cut.name.key() })
    })
}

/// Roughly what a restore of the cut downloads, with its tiered data. Reads no records.
pub async fn restore_bytes(bucket: &Bucket, name: CutName) -> Result<u64, Error> {
    let cut = read_cut(bucket, name).await?;
    let image = read_image(bucket, &cut).await?;
    let tiered =
        cut.partitions.iter().filter_map(|(id, copy)| Some(image.tier(*id)?.clone().starting_at(copy.start)));
    Ok(tiered
        .filter(|pointer| !pointer.is_empty())
        .map(|pointer| pointer.bytes)
        .fold(cut.bytes(), u64::saturating_add))
}

/// The metadata of the oldest cut that can be restored; `None` if there is no such cut.
pub async fn oldest_image(bucket: &Bucket) -> Result<Option<ClusterImage>, Error> {
    let Some(oldest) = oldest_cut(bucket).await? else { return Ok(None) };
    read_image(bucket, &read_cut(bucket, oldest).await?).await.map(Some)
}

/// The extents with a partition's batches, in order. The first may begin with batches below `local_start`.
pub fn log_extents<'a>(
    bucket: &'a Bucket,
    copy: &'a PartitionCopy,
) -> BoxFuture<'a, Result<Vec<Extent>, Error>> {
    Box::pin(async move {
        let (mut walk, mut extents) = (Walk::new(copy), Vec::new());
        while let Some(extent) = walk.next() {
            match extent.depth {
                0 => extents.push(extent),
                _ => walk.enter(&read_page(bucket, &extent).await?),
            }
        }
        Ok(extents)
    })
}

/// Goes through a partition's extents in the order of their offsets, and into the pages that the caller enters.
pub(crate) struct Walk {
    left: Vec<Extent>,
    start: i64,
}

impl Walk {
    pub(crate) fn new(copy: &PartitionCopy) -> Self {
        Self { left: copy.log.iter().rev().copied().collect(), start: copy.local_start.0 }
    }

    /// `entries` are those of the page that was returned last.
    pub(crate) fn enter(&mut self, entries: &[Extent]) {
        self.left.extend(entries.iter().rev());
    }
}

impl Iterator for Walk {
    type Item = Extent;

    fn next(&mut self) -> Option<Extent> {
        // A page outlasts the objects of deleted records.
        std::iter::from_fn(|| self.left.pop()).find(|extent| extent.end > self.start)
    }
}

pub(crate) async fn read_page(bucket: &Bucket, page: &Extent) -> Result<Vec<Extent>, Error> {
    let fits = |entries: &Vec<Extent>| {
        covers(entries, page.start, page.end)
            && entries.iter().all(|entry| entry.depth < page.depth && entry.start >= page.start)
    };
    let entries = decode(&read_extent(bucket, page).await?).filter(fits);
    entries.ok_or_else(|| Error::Damaged { key: page.object.key(), reason: "it is not the listed page" })
}
