//! The task that checks the newest cut, and deletes expired cuts and the objects that only they needed.

use std::{error::Error, time::Duration};

use semel_backup::{
    CutName, ObjectId, history, list_all_cuts, read_cut,
    sweep::{Scrub, expired, list_objects, unneeded},
};
use semel_env::{Entropy as _, RealEntropy};
use semel_model::Millis;

use crate::{Backups, backups::Duty};

const PERIOD_INTERVALS: u32 = 10;
const PERIOD_MIN: Duration = Duration::from_secs(1);
const PERIOD_MAX: Duration = Duration::from_secs(3600);
/// A sweep lists the whole backup, so the next one waits at least so many times as long as it took.
const REST_FACTOR: u32 = 5;
const RETRY_AFTER: Duration = Duration::from_secs(30);
const FAILURES_BEFORE_REPORT: u32 = 3;
const SCRUB_BYTES_PER_SECOND: u64 = 1 << 20;
const DELETIONS_AT_ONCE: usize = 1000;

pub(crate) async fn run(backups: &Backups, duty: Duty) {
    let (mut scrub, mut failures) = (Scrub::new(RealEntropy.next_u64()), 0);
    loop {
        backups.storage.until_claimed().await;
        let began = backups.clock.monotonic();
        let outcome = Box::pin(sweep(backups, duty, &mut scrub)).await;
        let ended = backups.clock.monotonic();
        match outcome {
            Ok(is_empty) => {
                (failures, backups.progress.lock().sweep_error) = (0, None);
                if is_empty && duty == Duty::Sweep {
                    return;
                }
                backups.wait(ended, || period(backups).max((ended - began) * REST_FACTOR)).await;
            }
            Err(error) => {
                failures += 1;
                tracing::debug!(%error, "cannot delete expired backups");
                if failures >= FAILURES_BEFORE_REPORT {
                    backups.progress.lock().sweep_error =
                        Some(format!("cannot delete expired backups: {error}"));
                }
                backups.wait(ended, || period(backups).min(RETRY_AFTER * failures)).await;
            }
        }
    }
}

fn period(backups: &Backups) -> Duration {
    let by_interval = Some(backups.interval() * PERIOD_INTERVALS).filter(|period| !period.is_zero());
    by_interval.unwrap_or(PERIOD_MAX).min(backups.retention() / 2).clamp(PERIOD_MIN, PERIOD_MAX)
}

/// Whether no cut is left.
async fn sweep(backups: &Backups, duty: Duty, scrub: &mut Scrub) -> Result<bool, Box<dyn Error>> {
    let (bucket, is_on) = (backups.storage.claimed()?, duty == Duty::CutAndSweep);
    // Before the listing: a cut that the listing misses is written after this time.
    let retention = Millis(backups.retention().as_millis() as i64);
    let now = backups.retention_clock.lock().now(backups.now(), backups.clock.monotonic(), retention);
    let cuts = list_all_cuts(&bucket).await?;
    let objects = list_objects(&bucket).await?;
    if is_on {
        backups.progress.lock().listed = cuts.last().copied();
        // The first cut is under way.
        let Some(&newest) = cuts.last() else { return Ok(true) };
        let bytes = period(backups).as_secs() * SCRUB_BYTES_PER_SECOND;
        let damage = scrub.check(&bucket, &read_cut(&bucket, newest).await?, &objects, bytes).await?;
        if !damage.is_empty() {
            // An older cut may be the only one that can be restored.
            backups.progress.lock().damage = Some((newest.number, damage));
            return Ok(false);
        }
    }
    let (expired, kept) = cuts.split_at(expired(&cuts, now, retention, is_on));
    let unneeded = unneeded(&bucket, kept, &objects).await?;
    // The cuts first, so that every cut in the bucket has its objects.
    delete(backups, duty, retention, expired.iter().map(CutName::key).collect()).await?;
    if !unneeded.is_empty() {
        // A replaced broker may have continued an expired cut meanwhile. The next sweep reads what it wrote.
        let after = list_all_cuts(&bucket).await?;
        let is_accounted_for = |cut: &CutName| {
            kept.binary_search(cut).is_ok() || after.iter().any(|parent| parent.id == cut.parent)
        };
        if !after.iter().all(is_accounted_for) {
            return Ok(false);
        }
    }
    delete(backups, duty, retention, unneeded.iter().map(ObjectId::key).collect()).await?;
    Ok(kept.is_empty())
}

async fn delete(
    backups: &Backups,
    duty: Duty,
    retention: Millis,
    keys: Vec<String>,
) -> Result<(), Box<dyn Error>> {
    for keys in keys.chunks(DELETIONS_AT_ONCE) {
        if !backups.membership.reach_read_index().await || backups.duty() != duty {
            return Err(semel_cut::Void::Unconfirmed.into());
        }
        if let Some(broker) = history::unreported(&backups.membership.metadata.image()) {
            return Err(format!("the metadata was restored, and broker {broker} may know a longer retention: start it with all its log directories, or reassign its partitions and unregister it").into());
        }
        if backups.retention().as_millis() as i64 > retention.0 {
            return Err("the retention was raised in the meantime".into());
        }
        backups.storage.claimed_for_deletion().await?.delete(keys).await?;
    }
    Ok(())
}
