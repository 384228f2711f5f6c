//! The cuts in the simulated bucket. Manifests and metadata are empty objects there, whose contents the [`Simulation`] keeps.

use std::ops::Range;

use bytes::Bytes;
use semel_metadata::ClusterImage;
use semel_object_storage::cut::{CUTS, Call, CutManifest, CutName, CutStore, Extent, ObjectId, StoreError};

use super::{Manifest, Simulation, host::BrokerHost};
use crate::bucket::BucketRequest;

/// Cuts in the bucket.
const KEPT: usize = 5;

impl CutStore for &BrokerHost<'_> {
    fn list_cuts(&self) -> Call<'_, Vec<CutName>, StoreError> {
        Box::pin(async {
            let keys = self.request(BucketRequest::List(CUTS.to_owned())).await?;
            Ok(keys.iter().filter_map(|key| CutName::parse(key)).collect())
        })
    }

    fn probe_cut(&self, name: CutName) -> Call<'_, (), StoreError> {
        Box::pin(self.get(name.key(), ()))
    }

    fn read_cut(&self, name: CutName) -> Call<'_, CutManifest, StoreError> {
        Box::pin(self.get(name.key(), self.sim.manifests.borrow()[&name].cut.clone()))
    }

    fn write_cut<'a>(&'a self, cut: &'a CutManifest) -> Call<'a, (), StoreError> {
        let manifest = Manifest { cut: cut.clone(), witness: self.witness.take(), is_checked: false.into() };
        self.sim.manifests.borrow_mut().insert(cut.name, manifest);
        Box::pin(async {
            self.request(BucketRequest::Put(cut.name.key(), Bytes::new())).await?;
            self.sim.cluster.world(|world| {
                let cuts = world.bucket.objects.keys().filter(|key| key.starts_with(CUTS));
                let expired = cuts.rev().skip(KEPT).cloned().collect();
                world.call_bucket(self.node, BucketRequest::Delete(expired));
            });
            Ok(())
        })
    }

    fn read_image<'a>(&'a self, cut: &'a CutManifest) -> Call<'a, ClusterImage, StoreError> {
        Box::pin(self.get(cut.image[0].object.key(), self.sim.image_of(cut)))
    }

    fn write_image<'a>(&'a self, number: u64, image: &'a ClusterImage) -> Call<'a, Vec<Extent>, StoreError> {
        let object = self.sim.new_object(number);
        self.sim.images.borrow_mut().insert(object, image.clone());
        let put = self.request(BucketRequest::Put(object.key(), Bytes::new()));
        Box::pin(async move { put.await.map(|_| vec![extent(object, 0, 0, 0..0)]) })
    }
}

impl BrokerHost<'_> {
    /// Returns the keys that were found.
    async fn request(&self, request: BucketRequest) -> Result<Vec<String>, StoreError> {
        let found = self.sim.cluster.bucket(self.node, request).await.map_err(StoreError::Failed)?;
        Ok(found.into_keys().collect())
    }

    async fn get<T>(&self, key: String, content: T) -> Result<T, StoreError> {
        let found = self.request(BucketRequest::Get(key.clone())).await?;
        if found.is_empty() { Err(StoreError::Damaged(format!("{key} is missing"))) } else { Ok(content) }
    }
}

impl Simulation {
    pub(super) fn new_object(&self, cut: u64) -> ObjectId {
        ObjectId { cut, id: self.cluster.world(|world| world.number()) }
    }

    pub(super) fn image_of(&self, cut: &CutManifest) -> ClusterImage {
        self.images.borrow()[&cut.image[0].object].clone()
    }
}

pub(super) fn extent(object: ObjectId, position: usize, len: usize, offsets: Range<i64>) -> Extent {
    let (position, len, Range { start, end }) = (position as u32, len as u32, offsets);
    Extent { object, position, len, crc: 0, start, end, depth: 0, bytes: len.into(), is_shared: true }
}
