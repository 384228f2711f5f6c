//! Reading a backup. This needs no cluster.

use bytes::Bytes;
use futures::future::BoxFuture;
use semel_bucket::Bucket;
use semel_cut::{CUTS, covers};
use semel_metadata::ClusterImage;

use crate::{CutManifest, CutName, Error, Extent, PartitionCopy, decode_cut, format::decode};

const CUT_BYTES_MAX: u64 = 1 << 30;

/// The cuts that can be restored, oldest first. Reads none of them.
pub async fn list_cuts(bucket: &Bucket) -> Result<Vec<CutName>, Error> {
    let mut names = list_all_cuts(bucket).await?;
    names.retain(|name| name.is_complete);
    Ok(names)
}

/// As [`list_cuts`], with the partial ones.
pub fn list_all_cuts(bucket: &Bucket) -> BoxFuture<'_, Result<Vec<CutName>, Error>> {
    Box::pin(async move {
        let mut names: Vec<_> =
            bucket.list(CUTS).await?.iter().filter_map(|one| CutName::parse(&one.key)).collect();
        names.sort_unstable();
        Ok(names)
    })
}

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
        Err(error) if !error.is_not_found() && bucket.get(&key, range.end - 1).await.is_ok() => {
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

/// The metadata of the oldest cut that can be restored; `None` if there is no such cut.
pub async fn oldest_image(bucket: &Bucket) -> Result<Option<ClusterImage>, Error> {
    let Some(&oldest) = list_cuts(bucket).await?.first() else { return Ok(None) };
    read_image(bucket, &read_cut(bucket, oldest).await?).await.map(Some)
}

/// The extents with a partition's batches, in order. The first may begin with batches below `local_start`.
pub fn log_extents<'a>(
    bucket: &'a Bucket,
    copy: &'a PartitionCopy,
) -> BoxFuture<'a, Result<Vec<Extent>, Error>> {
    Box::pin(async move {
        let mut extents = expand(bucket, copy).await?;
        extents.retain(|extent| extent.depth == 0);
        Ok(extents)
    })
}

/// As [`log_extents`], with the pages.
pub(crate) async fn expand(bucket: &Bucket, copy: &PartitionCopy) -> Result<Vec<Extent>, Error> {
    let mut found = Vec::new();
    let mut left: Vec<Extent> = copy.log.iter().rev().copied().collect();
    while let Some(extent) = left.pop() {
        // A page outlasts the objects of deleted records.
        if extent.end <= copy.local_start.0 {
            continue;
        }
        found.push(extent);
        if extent.depth > 0 {
            let fits = |entries: &Vec<Extent>| {
                covers(entries, extent.start, extent.end)
                    && entries.iter().all(|entry| entry.depth < extent.depth && entry.start >= extent.start)
            };
            let entries = decode(&read_extent(bucket, &extent).await?).filter(fits);
            let damaged = || Error::Damaged { key: extent.object.key(), reason: "it is not the listed page" };
            left.extend(entries.ok_or_else(damaged)?.into_iter().rev());
        }
    }
    Ok(found)
}
