//! DescribeObjectStore: the settings, the cuts, and the health causes that concern the store.

use semel_broker_ops::{Failure, RequestContext};
use semel_bucket::backup::CutName;
use semel_metadata::{
    acl::Operation,
    config::broker::{SEMEL_BACKUP_INTERVAL_MS, SEMEL_BACKUP_RETENTION_MS},
};
use semel_proto::{
    storage_v1::{BackupCut, DescribeObjectStoreResponse},
    v1::CheckHealthRequest,
};
use tonic::Response;

use crate::api::{StorageSources, cuts::CutCache};

/// The response header with the size of the newest cut. A released message cannot gain a field.
const NEWEST_CUT_BYTES: &str = "semel-newest-cut-bytes";
const CUTS_MAX: usize = 20;
const CAUSE_PREFIXES: [&str; 3] = ["object_store_", "tiered_", "backup_"];

pub(crate) async fn describe(
    sources: &StorageSources,
    cuts: &CutCache,
    context: &RequestContext,
) -> Result<Response<DescribeObjectStoreResponse>, Failure> {
    let StorageSources { membership, storage, operations, clock, .. } = sources;
    operations.access.require_on_cluster(context, Operation::Describe)?;
    let (health, listed) =
        tokio::join!(Box::pin(operations.health.check(context, CheckHealthRequest::default())), async {
            if storage.is_configured() { cuts.list(storage.bucket()?).await } else { Ok([].into()) }
        });
    let mut problems = health?.causes;
    let newest = listed.as_deref().ok().and_then(|all| all.last().copied());
    let newest_bytes = match storage.bucket().ok().zip(newest) {
        Some((bucket, name)) => cuts.size(bucket, name).await,
        None => None,
    };
    problems.retain(|cause| CAUSE_PREFIXES.iter().any(|prefix| cause.kind.starts_with(prefix)));
    let (image, now, cuts) =
        (operations.cluster.image(context), clock.now(), listed.as_deref().unwrap_or_default());
    let cut = |name: &CutName| BackupCut {
        number: name.number,
        time_ms: name.time.get(),
        age_ms: now.get().saturating_sub(name.time.get()).max(0),
    };
    // A pointer outlasts its topic until the objects are deleted.
    let tiered = image.tiers().filter(|(id, pointer)| !pointer.is_empty() && image.topic(id.topic).is_some());
    let mut response = Response::new(DescribeObjectStoreResponse {
        configured: storage.is_configured(),
        url: storage.bucket().map(|bucket| bucket.to_string()).unwrap_or_default(),
        tiered_bytes: tiered.map(|(_, pointer)| pointer.bytes).sum(),
        backup_interval_ms: membership.settings.value(SEMEL_BACKUP_INTERVAL_MS),
        backup_retention_ms: membership.settings.value(SEMEL_BACKUP_RETENTION_MS),
        cuts: cuts.iter().rev().take(CUTS_MAX).map(cut).collect(),
        cut_count: cuts.len() as u64,
        oldest_cut: cuts.first().map(cut),
        list_error: listed.err().unwrap_or_default(),
        problems,
    });
    if let Some(bytes) = newest_bytes {
        response.metadata_mut().insert(NEWEST_CUT_BYTES, bytes.into());
    }
    Ok(response)
}
