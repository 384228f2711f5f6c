//! The list of cuts, and the size of the newest. Stores charge for each request, so all callers share one listing, and its result is reused.

use std::{sync::Arc, time::Duration};

use futures::{
    FutureExt as _,
    future::{BoxFuture, Shared},
};
use parking_lot::Mutex;
use semel_bucket::backup::{CutName, list_cuts, restore_bytes};
use tokio::time::{Instant, timeout};

use crate::bucket::Bucket;

/// How long a caller waits. The listing continues for later callers.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The same for a size, which a response can do without.
const SIZE_TIMEOUT: Duration = Duration::from_secs(2);
/// A list is reused for this multiple of the time that it took, within the bounds below.
const REUSE_FACTOR: u32 = 20;
const REUSE_MIN: Duration = Duration::from_secs(1);
const REUSE_MAX: Duration = Duration::from_secs(30);

/// The oldest first.
type CutList = Result<Arc<[CutName]>, String>;
/// With the time at which the result expires.
type Listing = Shared<BoxFuture<'static, (CutList, Instant)>>;
/// `None` if the cut could not be read.
type Sizing = Shared<BoxFuture<'static, Option<(CutName, u64)>>>;

#[derive(Default)]
pub(crate) struct CutCache {
    latest: Mutex<Option<Listing>>,
    sized: Mutex<Option<Sizing>>,
}

impl CutCache {
    pub(crate) async fn list(&self, bucket: Bucket) -> CutList {
        let listing = {
            let mut latest = self.latest.lock();
            latest.take_if(|listing| listing.peek().is_some_and(|(_, expires)| *expires <= Instant::now()));
            latest.get_or_insert_with(|| start(bucket)).clone()
        };
        let late = |_| format!("the object store has not listed them within {} s", TIMEOUT.as_secs());
        timeout(TIMEOUT, listing).await.map_err(late)?.0
    }

    /// Reads one cut at a time, and keeps its size until another cut is asked for.
    pub(crate) async fn size(&self, bucket: Bucket, name: CutName) -> Option<u64> {
        let sizing = {
            let mut sized = self.sized.lock();
            sized.take_if(|sizing| sizing.peek().is_some_and(|done| done.is_none_or(|(cut, _)| cut != name)));
            sized.get_or_insert_with(|| start_sizing(bucket, name)).clone()
        };
        let (cut, bytes) = timeout(SIZE_TIMEOUT, sizing).await.ok()??;
        (cut == name).then_some(bytes)
    }
}

fn start_sizing(bucket: Bucket, name: CutName) -> Sizing {
    let size = async move { restore_bytes(&bucket, name).await.ok().map(|bytes| (name, bytes)) };
    let sizing = size.boxed().shared();
    tokio::spawn(sizing.clone());
    sizing
}

fn start(bucket: Bucket) -> Listing {
    let list = async move {
        let started = Instant::now();
        let cuts = list_cuts(&bucket).await.map(Arc::from).map_err(|error| error.to_string());
        let reuse = if cuts.is_ok() { started.elapsed() * REUSE_FACTOR } else { Duration::ZERO };
        (cuts, Instant::now() + reuse.clamp(REUSE_MIN, REUSE_MAX))
    };
    let listing = list.boxed().shared();
    tokio::spawn(listing.clone());
    listing
}
