//! The taker's requests to the object store.

use futures::TryFutureExt as _;
use semel_bucket::backup::{DataObject, Error, NewestFirst, OBJECT_BYTES, read_cut, read_image, write_cut};
use semel_metadata::ClusterImage;
use semel_object_storage::cut::{
    Call, CutManifest, CutName, CutStore, Extent, PARENT_DISTANCE_MAX, StoreError,
};
use semel_proto::metadata::encode_image;

use crate::{
    backup::{metrics::Metrics, upload::new_object},
    bucket::Bucket,
};

pub(crate) struct BucketStore<'a> {
    pub(crate) bucket: Bucket,
    pub(crate) metrics: &'a Metrics,
}

impl CutStore for BucketStore<'_> {
    fn list_cuts(&self) -> Call<'_, Vec<CutName>, StoreError> {
        Box::pin(async {
            let (mut cuts, mut found) = (NewestFirst::new(&self.bucket, 0).await?, Vec::<CutName>::new());
            while found.len() < PARENT_DISTANCE_MAX
                && let Some(cut) = cuts.find(|_| true).await?
            {
                found.push(cut);
            }
            if !found.iter().any(|cut| cut.is_complete) {
                found.extend(cuts.find(|cut| cut.is_complete).await?);
            }
            found.reverse();
            Ok(found)
        })
    }

    fn probe_cut(&self, name: CutName) -> Call<'_, (), StoreError> {
        Box::pin(async move {
            self.bucket.get_range(&name.key(), 0..1).await.map_err(Error::Store)?;
            Ok(())
        })
    }

    fn read_cut(&self, name: CutName) -> Call<'_, CutManifest, StoreError> {
        Box::pin(read_cut(&self.bucket, name).err_into())
    }

    fn write_cut<'a>(&'a self, cut: &'a CutManifest) -> Call<'a, (), StoreError> {
        Box::pin(async {
            self.metrics.uploaded_bytes.inc_by(write_cut(&self.bucket, cut).await?);
            Ok(())
        })
    }

    fn read_image<'a>(&'a self, cut: &'a CutManifest) -> Call<'a, ClusterImage, StoreError> {
        Box::pin(read_image(&self.bucket, cut).err_into())
    }

    fn write_image<'a>(&'a self, number: u64, image: &'a ClusterImage) -> Call<'a, Vec<Extent>, StoreError> {
        Box::pin(async move {
            let (bytes, mut extents) = (encode_image(image), Vec::new());
            for start in (0..bytes.len()).step_by(OBJECT_BYTES) {
                let end = bytes.len().min(start + OBJECT_BYTES);
                let pieces = vec![bytes.slice(start..end)];
                let (object, extent) =
                    DataObject::single(new_object(number), pieces, start as i64..end as i64);
                self.metrics.uploaded_bytes.inc_by(object.write(&self.bucket).await?);
                extents.push(extent);
            }
            Ok(extents)
        })
    }
}
