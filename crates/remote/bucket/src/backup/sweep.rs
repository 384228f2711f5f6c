//! Retention: which cuts have expired, and which objects go with them.
//!
//! Only the cuts whose parents are gone have to be read, which is usually the oldest alone. Any other cut, finished or not, adds only
//! objects with higher numbers than the oldest cut's, and those are never deleted. A cut is [near](semel_object_storage::cut::PARENT_DISTANCE_MAX) its
//! parent, so the first page of the listing has all that matter.
//!
//! A round looks at what the former oldest cut named and its successor may not, and at the objects that were written between the two.
//! What an interrupted round leaves is found by the [`audit`](crate::backup::audit).

use std::{collections::BTreeSet, time::Duration};

use futures::future::LocalBoxFuture;
use semel_metadata::ClusterImage;
use semel_model::{Millis, Timestamp, TopicId};
use semel_object_storage::cut::{DATA, history::is_related};

use crate::{
    Bucket, PAGE_LEN,
    backup::{
        CutManifest, CutName, Error, Hold, ObjectId, cuts::CutPage, named::Pages, read::Walk, read_cut,
        read_image,
    },
};

/// The objects that are looked up in the cuts together.
const CANDIDATES_MAX: usize = 16 * PAGE_LEN;
/// A smaller step of the wall clock is an ordinary correction.
const JUMP_MIN_MS: i64 = 60_000;

/// A round that fails is reported and repeated, whatever the reason.
pub type RoundResult<T> = Result<T, Box<dyn std::error::Error>>;

/// What one round acts on.
pub struct Round<'a> {
    /// The cluster's prefix.
    pub bucket: &'a Bucket,
    /// The cluster's metadata.
    pub image: &'a ClusterImage,
    /// From before any listing: a cut that a listing misses is written after this time.
    pub now: Timestamp,
    /// `semel.backup.retention.ms`.
    pub retention: Millis,
    /// Whether cuts are being taken.
    pub is_on: bool,
    /// Deletes objects, if the cluster still may.
    pub delete: &'a dyn Fn(Vec<String>) -> LocalBoxFuture<'a, RoundResult<()>>,
}

/// How a round has left the backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Swept {
    /// Nothing more is due.
    UpToDate,
    /// More cuts have expired.
    Partly,
    /// It has no cut.
    Empty,
}

/// Deletes expired cuts, and the objects that only they needed.
#[derive(Debug, Default)]
pub struct Sweep {
    /// The oldest of the deleted cuts whose objects are still there.
    deleted: Option<CutManifest>,
}

/// The cuts that decide which objects stay.
struct Roots<'a, 'r> {
    round: &'a Round<'r>,
    pages: Pages<'a>,
    /// The oldest first.
    cuts: Vec<CutManifest>,
    /// Objects with this number or a higher one stay.
    below: u64,
}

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

impl Sweep {
    /// Takes one round.
    pub async fn run(&mut self, round: &Round<'_>) -> RoundResult<Swept> {
        let page = CutPage::from(round.bucket, 0).await?;
        let (cuts, mut count) = (&page.cuts, round.count_expired(&page).await?);
        if count > 0 {
            let held = round.first_held().await?;
            count = count.min(cuts.partition_point(|cut| cut.number < held));
        }
        if count > 0 {
            // An older cut may be the only one that can be restored.
            if let Some(oldest_kept) = cuts.get(count) {
                read_cut(round.bucket, *oldest_kept).await?;
            }
            let oldest = round.read_own(cuts[0]).await?;
            if count > 1 {
                round.read_own(cuts[count - 1]).await?;
            }
            let unknown = || CutManifest {
                name: cuts[0],
                cluster_id: String::new(),
                image: Vec::new(),
                partitions: [].into(),
            };
            self.deleted.get_or_insert_with(|| oldest.unwrap_or_else(unknown));
            // The cuts first, so that every cut in the bucket has its objects.
            (round.delete)(cuts[..count].iter().map(CutName::key).collect()).await?;
        }
        if self.deleted.is_none() && (round.is_on || !cuts.is_empty()) {
            return Ok(if cuts.is_empty() { Swept::Empty } else { Swept::UpToDate });
        }
        let Some(roots) = Roots::read(round).await? else { return Ok(Swept::UpToDate) };
        match self.deleted.as_ref().zip(roots.cuts.first()) {
            Some((deleted, oldest)) => {
                roots.delete_dropped(deleted, oldest).await?;
                roots.delete_from(deleted.name.number).await?;
            }
            None => roots.delete_from(0).await?,
        }
        self.deleted = None;
        Ok(match count {
            _ if roots.cuts.is_empty() => Swept::Empty,
            1.. if page.next.is_some() => Swept::Partly,
            _ => Swept::UpToDate,
        })
    }
}

impl Round<'_> {
    /// How many cuts of the first page go in this round.
    async fn count_expired(&self, first: &CutPage) -> Result<usize, Error> {
        let count = |page: &CutPage| expired(&page.cuts, self.now, self.retention, self.is_on);
        if first.next.is_none() || count(first) > 0 {
            return Ok(count(first).min(if first.next.is_none() {
                usize::MAX
            } else {
                first.cuts.len() / 2
            }));
        }
        // Partial cuts, and those that are dated in the future, expire with a later one.
        let period = Timestamp(self.now.0.saturating_sub(self.retention.0))..=self.now;
        let next = |page: &CutPage| {
            page.next.clone().filter(|_| !page.cuts.iter().any(|cut| period.contains(&cut.time)))
        };
        let mut after = next(first);
        while let Some(key) = after {
            let page = CutPage::after(self.bucket, &key).await?;
            if count(&page) > 0 {
                return Ok(first.cuts.len() / 2);
            }
            after = next(&page);
        }
        Ok(0)
    }

    /// The lowest number of a cut that a restore holds. Deletes the holds that have lapsed.
    async fn first_held(&self) -> RoundResult<u64> {
        let (lapsed, held): (Vec<_>, Vec<_>) =
            Hold::list(self.bucket).await?.into_iter().partition(|hold| hold.until < self.now);
        if !lapsed.is_empty() {
            (self.delete)(lapsed.iter().map(Hold::key).collect()).await?;
        }
        Ok(held.iter().map(|hold| hold.number).fold(u64::MAX, u64::min))
    }

    /// A cut, unless it is damaged. Errors: also if it is another cluster's.
    pub async fn read_own(&self, name: CutName) -> Result<Option<CutManifest>, Error> {
        let cut = match read_cut(self.bucket, name).await {
            Err(error) if error.is_damage() => return Ok(None),
            cut => cut?,
        };
        self.check_own(&cut).await.map(|()| Some(cut))
    }

    async fn check_own(&self, cut: &CutManifest) -> Result<(), Error> {
        match read_image(self.bucket, cut).await {
            Ok(saved) if !is_related(self.image, &saved) => Err(Error::Unrelated(cut.name.number)),
            Err(error) if !error.is_damage() => Err(error),
            _ => Ok(()),
        }
    }

    /// Deletes those of the `objects` that no cut needs. Returns how many there were.
    pub(crate) async fn delete_unneeded(&self, objects: BTreeSet<ObjectId>) -> RoundResult<usize> {
        match Roots::read(self).await? {
            Some(roots) => roots.delete_unnamed(None, objects).await,
            None => Ok(0),
        }
    }
}

impl<'a, 'r> Roots<'a, 'r> {
    /// `None` if no object may be deleted now. Errors: also if one of them is damaged.
    async fn read(round: &'a Round<'r>) -> RoundResult<Option<Self>> {
        let listed = CutPage::from(round.bucket, 0).await?.cuts;
        let below = listed.first().map_or(u64::MAX, |oldest| oldest.number);
        // The first cut is under way, or a restore has read its cut just before that was deleted.
        if round.is_on && listed.is_empty() || round.first_held().await? < below {
            return Ok(None);
        }
        let (ids, mut cuts) = (listed.iter().map(|cut| cut.id).collect::<BTreeSet<_>>(), Vec::new());
        for name in listed.iter().filter(|cut| !ids.contains(&cut.parent)) {
            cuts.push(read_cut(round.bucket, *name).await?);
        }
        if let Some(oldest) = cuts.first() {
            round.check_own(oldest).await?;
        }
        Ok(Some(Self { round, pages: Pages::new(round.bucket), cuts, below }))
    }

    async fn delete_unnamed(
        &self,
        topic: Option<TopicId>,
        mut objects: BTreeSet<ObjectId>,
    ) -> RoundResult<usize> {
        objects.retain(|object| object.cut < self.below);
        if !objects.is_empty() {
            objects = self.pages.unnamed(&self.cuts, topic, objects).await?;
        }
        if !objects.is_empty() {
            (self.round.delete)(objects.iter().map(ObjectId::key).collect()).await?;
        }
        Ok(objects.len())
    }

    /// Sweeps the objects with numbers from `number` on.
    async fn delete_from(&self, number: u64) -> RoundResult<()> {
        let (mut after, mut objects) = (format!("{DATA}{number:012}"), BTreeSet::new());
        loop {
            let page = self.round.bucket.list_page(DATA, &after).await?;
            objects.extend(page.iter().filter_map(|one| ObjectId::parse(&one.key)));
            let has_passed = objects.last().is_some_and(|last| last.cut >= self.below);
            let Some(last) = page.get(PAGE_LEN - 1).filter(|_| !has_passed) else {
                return self.delete_unnamed(None, objects).await.map(drop);
            };
            after.clone_from(&last.key);
            if objects.len() >= CANDIDATES_MAX {
                self.delete_unnamed(None, std::mem::take(&mut objects)).await?;
            }
        }
    }

    /// Sweeps the objects that a `deleted` cut names, and its descendant `kept` may not.
    async fn delete_dropped(&self, deleted: &CutManifest, kept: &CutManifest) -> RoundResult<()> {
        // Pages go last, so that a round which fails can be repeated.
        let (mut objects, mut last, mut topic) = (BTreeSet::new(), BTreeSet::new(), None);
        last.extend(deleted.image.iter().map(|extent| extent.object));
        for (id, before) in &deleted.partitions {
            if let Some(done) = topic.replace(id.topic).filter(|done| *done != id.topic) {
                self.delete_unnamed(Some(done), std::mem::take(&mut objects)).await?;
            }
            let keys = before.key_files.iter().flat_map(|file| &file.extents);
            last.extend(before.log.iter().filter(|one| one.is_shared).chain(keys).map(|one| one.object));
            let mut walk = Walk::new(before);
            // The offset and the object number from which the kept copy continues this one.
            let (start, number) = match kept.partitions.get(id) {
                Some(now)
                    if (now.local_start, now.log.first()) == (before.local_start, before.log.first()) =>
                {
                    continue;
                }
                Some(now) => (now.local_start.0, self.pages.first_number(now).await?.unwrap_or(u64::MAX)),
                None => (i64::MAX, u64::MAX),
            };
            while let Some(extent) = walk.next() {
                if extent.depth > 0 {
                    last.insert(extent.object);
                    match self.pages.read(&extent).await {
                        Err(error) if error.is_damage() => {}
                        entries => walk.enter(&entries?),
                    }
                } else if extent.is_shared || extent.end > start && extent.object.cut >= number {
                    break;
                } else if objects.insert(extent.object) && objects.len() >= CANDIDATES_MAX {
                    self.delete_unnamed(topic, std::mem::take(&mut objects)).await?;
                }
            }
        }
        self.delete_unnamed(topic, objects).await?;
        self.delete_unnamed(None, last).await.map(drop)
    }
}
