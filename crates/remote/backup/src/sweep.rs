//! Retention: which cuts have expired, which objects no cut needs, and whether a cut has all of its own.
//!
//! Only the cuts whose parents are gone have to be read, which is usually the oldest alone. Any other cut, finished or not, adds only
//! objects with higher numbers than the oldest cut's, and those are never deleted.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::{StreamExt as _, stream};
use semel_bucket::Bucket;
use semel_cut::DATA;
use semel_model::{Millis, Timestamp, TopicPartition};

use crate::{CutManifest, CutName, Error, Extent, ObjectId, read::expand, read_cut, read_extent};

const PARALLEL_READS: usize = 8;
/// The least that a read counts for in a scrub's allowance.
const READ_COST_BYTES: u64 = 256 << 10;
/// A smaller step of the wall clock is an ordinary correction.
const JUMP_MIN_MS: i64 = 60_000;

/// The data objects in a bucket, with their sizes.
pub type Objects = BTreeMap<ObjectId, u64>;

/// The parts of a cut that cannot be restored, and why.
pub type Damage = semel_cut::Damage<Error>;

/// The time by which cuts expire. It follows a forward jump of the wall clock only after one retention period.
#[derive(Debug, Default)]
pub struct RetentionClock {
    /// The wall clock's lead over the monotonic one, and when that was last confirmed.
    trusted: Option<(i64, i64)>,
}

impl RetentionClock {
    /// Takes a reading of both clocks.
    pub fn now(&mut self, wall: Timestamp, monotonic: Duration, retention: Millis) -> Timestamp {
        let monotonic = monotonic.as_millis() as i64;
        let lead = wall.0.saturating_sub(monotonic);
        if let Some((trusted, at)) = self.trusted
            && lead.saturating_sub(trusted) > JUMP_MIN_MS
            && monotonic - at <= retention.0
        {
            return Timestamp(monotonic.saturating_add(trusted));
        }
        self.trusted = Some((lead, monotonic));
        wall
    }
}

/// How many of the sorted `cuts` have expired.
///
/// While backups are on, the last complete cut from before the retention period stays. So every time in the period can be restored,
/// and a cut's parent outlasts the moment in which that cut is written. A cut that is dated in the future expires with a later one.
#[must_use]
pub fn expired(cuts: &[CutName], now: Timestamp, retention: Millis, is_on: bool) -> usize {
    let horizon = Timestamp(now.0.saturating_sub(retention.0));
    let old = &cuts[..cuts.iter().take_while(|cut| !(horizon..=now).contains(&cut.time)).count()];
    let last = old.iter().rposition(|cut| cut.time < horizon && (cut.is_complete || !is_on));
    last.map_or(0, |last| last + usize::from(!is_on))
}

/// Lists the data objects.
pub async fn list_objects(bucket: &Bucket) -> Result<Objects, Error> {
    Ok(bucket
        .list(DATA)
        .await?
        .iter()
        .filter_map(|one| Some((ObjectId::parse(&one.key)?, one.size)))
        .collect())
}

/// The objects that neither the sorted `kept` cuts nor their descendants need. Errors: also if a cut or a page is damaged.
pub async fn unneeded(bucket: &Bucket, kept: &[CutName], objects: &Objects) -> Result<Vec<ObjectId>, Error> {
    let below = kept.first().map_or(u64::MAX, |oldest| oldest.number);
    let mut unneeded: BTreeSet<_> = objects.keys().copied().take_while(|object| object.cut < below).collect();
    let ids: BTreeSet<u64> = kept.iter().map(|cut| cut.id).collect();
    for name in kept {
        if !ids.contains(&name.parent) {
            let (extents, mut damage) = extents_of(bucket, &read_cut(bucket, *name).await?).await?;
            if let Some((_, error)) = damage.pop_first() {
                return Err(error);
            }
            for extent in extents.keys() {
                unneeded.remove(&extent.object);
            }
        }
    }
    Ok(unneeded.into_iter().collect())
}

/// Checks cuts against a listing, and reads their data a part at a time.
#[derive(Debug)]
pub struct Scrub {
    /// The last extent that was read.
    last: Option<Extent>,
    /// Objects from later cuts wait for the next pass, or a growing backup would never let it begin.
    until: u64,
    /// Where the first pass begins, so that restarts do not keep it from the later objects.
    seed: u64,
}

impl Scrub {
    /// `seed` is random.
    #[must_use]
    pub const fn new(seed: u64) -> Self {
        Self { last: None, until: 0, seed }
    }

    /// Reads about `bytes`. `objects` must have been listed after the cut was written. Errors: the store failed.
    pub async fn check(
        &mut self,
        bucket: &Bucket,
        cut: &CutManifest,
        objects: &Objects,
        mut bytes: u64,
    ) -> Result<Damage, Error> {
        let (extents, mut damage) = extents_of(bucket, cut).await?;
        if self.last.is_none() {
            let skipped = std::mem::take(&mut self.seed) as usize % extents.len().max(1);
            (self.last, self.until) = (extents.keys().take(skipped).next_back().copied(), cut.name.number);
        }
        for (extent, owner) in &extents {
            let is_listed = objects.get(&extent.object).is_some_and(|size| *size >= extent.range().end);
            let is_due = bytes > 0 && Some(*extent) > self.last && extent.object.cut <= self.until;
            if (is_due || !is_listed) && !damage.contains_key(owner) {
                note(&mut damage, *owner, read_extent(bucket, extent).await)?;
            }
            if is_due {
                (self.last, bytes) =
                    (Some(*extent), bytes.saturating_sub(READ_COST_BYTES.max(extent.len.into())));
            }
        }
        if bytes > 0 {
            self.last = None;
        }
        Ok(damage)
    }
}

/// All extents of a cut with their partitions, as far as its pages can be read.
async fn extents_of(
    bucket: &Bucket,
    cut: &CutManifest,
) -> Result<(BTreeMap<Extent, Option<TopicPartition>>, Damage), Error> {
    let mut extents: BTreeMap<_, _> = cut.image.iter().map(|extent| (*extent, None)).collect();
    let mut damage = Damage::new();
    let ids: Vec<TopicPartition> = cut.partitions.keys().copied().collect();
    let read = |id| async move { (id, expand(bucket, &cut.partitions[&id]).await) };
    let mut logs = stream::iter(ids).map(read).buffer_unordered(PARALLEL_READS);
    while let Some((id, log)) = logs.next().await {
        let log = note(&mut damage, Some(id), log)?.unwrap_or_default();
        let keys = cut.partitions[&id].key_files.iter().flat_map(|file| &file.extents);
        extents.extend(log.iter().chain(keys).map(|extent| (*extent, Some(id))));
    }
    Ok((extents, damage))
}

fn note<T>(
    damage: &mut Damage,
    owner: Option<TopicPartition>,
    read: Result<T, Error>,
) -> Result<Option<T>, Error> {
    match read {
        Err(error) if error.is_damage() => {
            damage.insert(owner, error);
            Ok(None)
        }
        read => read.map(Some),
    }
}
