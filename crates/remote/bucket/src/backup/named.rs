//! Which objects a cut names, found without reading all its pages. See [`PartitionCopy::log`] for the order that this rests on.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use futures::{StreamExt as _, stream};
use semel_model::{TopicId, TopicPartition};

use crate::{
    Bucket,
    backup::{
        CutManifest, Error, Extent, ObjectId, PartitionCopy,
        audit::Damage,
        read::{Walk, read_page},
    },
};

const PARALLEL_READS: usize = 8;
/// About a KiB each.
const CACHED_PAGES_MAX: usize = 16 << 10;

/// The pages of one round. Consecutive cuts have most of them in common.
pub(crate) struct Pages<'a> {
    bucket: &'a Bucket,
    cache: RefCell<BTreeMap<Extent, Rc<[Extent]>>>,
    pub(crate) requests: Cell<u32>,
}

impl<'a> Pages<'a> {
    pub(crate) fn new(bucket: &'a Bucket) -> Self {
        Self { bucket, cache: RefCell::default(), requests: Cell::new(0) }
    }

    pub(crate) async fn read(&self, page: &Extent) -> Result<Rc<[Extent]>, Error> {
        if let Some(entries) = self.cache.borrow().get(page) {
            return Ok(entries.clone());
        }
        self.requests.set(self.requests.get().saturating_add(1));
        let entries: Rc<[Extent]> = read_page(self.bucket, page).await?.into();
        let mut cache = self.cache.borrow_mut();
        if cache.len() >= CACHED_PAGES_MAX {
            cache.clear();
        }
        cache.insert(*page, entries.clone());
        Ok(entries)
    }

    /// Calls `visit` with at least those extents of a cut whose objects have a wanted number. `first_wanted` gives the first such number
    /// from its argument on. With a `topic`, other topics' pages are not read. Returns the partitions with a damaged page.
    pub(crate) async fn visit(
        &self,
        cut: &CutManifest,
        topic: Option<TopicId>,
        first_wanted: &dyn Fn(u64) -> Option<u64>,
        visit: &dyn Fn(&Extent, Option<TopicPartition>),
    ) -> Result<Damage, Error> {
        cut.image.iter().for_each(|extent| visit(extent, None));
        let of_partition = async |id: TopicPartition, copy: &PartitionCopy| {
            copy.key_files.iter().flat_map(|file| &file.extents).for_each(|extent| visit(extent, Some(id)));
            let (mut walk, mut lowest) = (Walk::new(copy), 0);
            while let Some(extent) = walk.next() {
                visit(&extent, Some(id));
                if extent.depth == 0 {
                    lowest = extent.object.cut;
                } else if topic.is_none_or(|topic| topic == id.topic)
                    && first_wanted(lowest).is_some_and(|wanted| wanted <= extent.object.cut)
                {
                    walk.enter(&self.read(&extent).await.map_err(|error| (id, error))?);
                }
            }
            Ok(())
        };
        let walks = stream::iter(&cut.partitions).map(|(id, copy)| of_partition(*id, copy));
        let (mut walks, mut damage) = (walks.buffer_unordered(PARALLEL_READS), Damage::new());
        while let Some(walked) = walks.next().await {
            match walked {
                Ok(()) => {}
                Err((id, error)) if Error::is_damage(&error) => drop(damage.insert(Some(id), error)),
                Err((_, error)) => return Err(error),
            }
        }
        Ok(damage)
    }

    /// Those of `objects` that none of the `cuts` names. With a `topic`, each is either shared or has only that topic's extents.
    /// Errors: also if a page is damaged.
    pub(crate) async fn unnamed(
        &self,
        cuts: &[CutManifest],
        topic: Option<TopicId>,
        objects: BTreeSet<ObjectId>,
    ) -> Result<BTreeSet<ObjectId>, Error> {
        let left = RefCell::new(objects);
        let first_wanted = |cut| Some(left.borrow().range(ObjectId { cut, id: 0 }..).next()?.cut);
        for cut in cuts {
            let remove = |extent: &Extent, _| _ = left.borrow_mut().remove(&extent.object);
            if let Some((_, error)) = self.visit(cut, topic, &first_wanted, &remove).await?.pop_first() {
                return Err(error);
            }
        }
        Ok(left.into_inner())
    }

    /// The number of the oldest object with a partition's batches.
    pub(crate) async fn first_number(&self, copy: &PartitionCopy) -> Result<Option<u64>, Error> {
        let mut walk = Walk::new(copy);
        while let Some(extent) = walk.next() {
            if extent.depth == 0 {
                return Ok(Some(extent.object.cut));
            }
            walk.enter(&self.read(&extent).await?);
        }
        Ok(None)
    }
}
