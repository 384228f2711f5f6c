//! A slow walk through the data objects. It finds those that the newest cut lacks, and those that no cut needs.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use semel_object_storage::cut::DATA;

use crate::{
    PAGE_LEN,
    backup::{
        CutManifest, Error, Extent, ObjectId,
        cuts::CutPage,
        named::Pages,
        read_extent,
        sweep::{Round, RoundResult},
    },
};

/// Of the listing in one step.
const PAGES_PER_STEP: u32 = 16;
/// Stores charge for each byte that leaves them, so a step checks the contents of only so many, and of each once a month at most.
const READ_BYTES_PER_STEP: u64 = 8 << 20;
const READ_INTERVAL: Duration = Duration::from_hours(30 * 24);
/// The least that a read counts for.
const READ_COST_BYTES: u64 = 1 << 20;

/// The parts of a cut that cannot be restored, and why.
pub type Damage = semel_object_storage::cut::Damage<Error>;

/// Where the walk is.
#[derive(Debug)]
pub struct Audit {
    /// Where the first pass begins, so that restarts do not keep it from the later objects.
    seed: u64,
    /// The last object that was listed in this pass.
    after: Option<ObjectId>,
    /// The last extent whose contents were checked.
    read: Option<Extent>,
    /// By the monotonic clock: no contents are checked until then.
    reads_from: Duration,
}

/// What a step has found.
#[derive(Debug, Default)]
pub struct Findings {
    /// Of the newest cut.
    pub damage: Damage,
    /// The objects that it has deleted.
    pub deleted: usize,
    /// About how many it has made.
    pub requests: u32,
}

impl Audit {
    /// `seed` is random.
    #[must_use]
    pub const fn new(seed: u64) -> Self {
        Self { seed, after: None, read: None, reads_from: Duration::ZERO }
    }

    /// Checks the next objects.
    pub async fn step(
        &mut self,
        round: &Round<'_>,
        newest: &CutManifest,
        monotonic: Duration,
    ) -> RoundResult<Findings> {
        let (bucket, number) = (round.bucket, newest.name.number);
        let first = std::mem::take(&mut self.seed) % number.max(1);
        self.after = self.after.or(first.checked_sub(1).map(|cut| ObjectId { cut, id: u64::MAX }));
        let (mut sizes, mut requests) = (BTreeMap::new(), 0);
        let mut next = Some(self.after.as_ref().map(ObjectId::key).unwrap_or_default());
        while let Some(after) = next.as_deref().filter(|_| requests < PAGES_PER_STEP) {
            let page = bucket.list_page(DATA, after).await?;
            sizes.extend(page.iter().filter_map(|one| Some((ObjectId::parse(&one.key)?, one.size))));
            // Later objects are not the cut's.
            let has_passed = sizes.last_key_value().is_some_and(|(last, _)| last.cut > number);
            next = page.get(PAGE_LEN - 1).filter(|_| !has_passed).map(|last| last.key.clone());
            requests += 1;
        }
        let (after, last) = (self.after, next.and(sizes.last_key_value().map(|(last, _)| *last)));

        let (pages, extents) = (Pages::new(bucket), RefCell::new(BTreeMap::new()));
        let numbers = after.map_or(0, |after| after.cut)..=last.map_or(number, |last| last.cut);
        let first_wanted =
            |from: u64| Some(from.max(*numbers.start())).filter(|first| numbers.contains(first));
        let note = |extent: &Extent, owner| {
            if Some(extent.object) > after && last.is_none_or(|last| extent.object <= last) {
                extents.borrow_mut().insert(*extent, owner);
            }
        };
        let mut damage = pages.visit(newest, None, &first_wanted, &note).await?;
        let (extents, is_reading) = (extents.into_inner(), monotonic >= self.reads_from);
        let mut bytes = if is_reading { READ_BYTES_PER_STEP } else { 0 };
        for (extent, owner) in &extents {
            let is_listed = sizes.get(&extent.object).is_some_and(|size| *size >= extent.range().end);
            let is_due = bytes > 0 && Some(*extent) > self.read;
            if (is_due || !is_listed) && !damage.contains_key(owner) {
                match read_extent(bucket, extent).await {
                    Err(error) if error.is_damage() => drop(damage.insert(*owner, error)),
                    read => drop(read?),
                }
            }
            if is_due {
                (self.read, bytes) =
                    (Some(*extent), bytes.saturating_sub(READ_COST_BYTES.max(extent.len.into())));
            }
        }
        if last.is_none() && bytes > 0 {
            (self.read, self.reads_from) = (None, monotonic + READ_INTERVAL);
        }

        let mut unnamed: BTreeSet<_> = sizes.into_keys().filter(|object| object.cut < number).collect();
        extents.keys().for_each(|extent| _ = unnamed.remove(&extent.object));
        let mut deleted = 0;
        if let Some(first) = unnamed.first().filter(|_| damage.is_empty()) {
            requests += 1;
            if CutPage::from(bucket, 0).await?.cuts.first().is_some_and(|oldest| first.cut < oldest.number) {
                (deleted, requests) = (round.delete_unneeded(unnamed).await?, requests + 4);
            }
        }
        self.after = last;
        Ok(Findings { damage, deleted, requests: requests.saturating_add(pages.requests.get()) })
    }
}
