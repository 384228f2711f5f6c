//! One attempt at a cut: the order of the steps, and what voids it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use semel_metadata::ClusterImage;
use semel_model::{BrokerId, Offset, TopicId, TopicPartition};

use crate::cut::{
    AttemptHost, CoordinatorCall, End, LeaderCall, Void,
    calls::{join_all, timeout, try_join_all},
    survey::{self, taker},
};

/// For a step during which commits go on.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
const SCHEMAS: &str = "_schemas";

pub(crate) type Starts = BTreeMap<TopicPartition, Offset>;

/// A consistent cut. It counts once all its records are [copied](crate::cut::copy).
pub(crate) struct Cut {
    /// The metadata from between the ends of [`survey::progress`] and the others.
    pub(crate) image: ClusterImage,
    /// All partitions of that metadata, except those of `__transaction_state` and of deleted topics.
    pub(crate) partitions: BTreeMap<TopicPartition, PartitionCut>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PartitionCut {
    /// Who noted the end, and copies the records.
    pub(crate) leader: BrokerId,
    /// Its start from before the hold. Records that were deleted later may be ones that a restored group has yet to read.
    pub(crate) start: Offset,
    pub(crate) end: End,
}

pub(crate) struct Attempt<'a> {
    host: &'a dyn AttemptHost,
    me: BrokerId,
    id: u64,
    hold: Duration,
    coordinators: Vec<CoordinatorCall>,
    ends: BTreeMap<TopicPartition, End>,
    /// From the request for the hold until that for the release.
    held_since: Option<Duration>,
    /// The time between those requests; `None` if nothing was held.
    pub(crate) pause: Option<Duration>,
}

impl<'a> Attempt<'a> {
    /// `id` is random. Commits are paused for `hold` at the most.
    pub(crate) fn new(host: &'a dyn AttemptHost, me: BrokerId, id: u64, hold: Duration) -> Self {
        let (coordinators, ends) = Default::default();
        Self { host, me, id, hold, coordinators, ends, held_since: None, pause: None }
    }

    /// `prepare` has the leaders hold their logs.
    pub(crate) async fn run(
        &mut self,
        prepare: impl AsyncFnOnce(&[LeaderCall]) -> Result<Starts, String>,
    ) -> Result<Cut, Void> {
        // First, so that a broker that is cut off from the controllers pauses nothing.
        let first = self.read_index(None).await?;
        let leaders = survey::leaders(&first, self.id, survey::partitions(&first))?;
        self.coordinators = survey::coordinators(&first, self.id)?;
        check_markers(&first, &self.drain(Duration::ZERO).await?)?;
        let starts = self.step("get the partitions' start offsets", prepare(&leaders)).await?;

        // An attempt that fails releases its hold too.
        let noted = self.hold_and_note_ends(first).await;
        let released = self.release().await;
        let image = noted?;
        released?;

        let last = self.read_index(Some(&image)).await?;
        let mut partitions = BTreeMap::new();
        for id in survey::partitions(&image) {
            let end = self.ends[&id];
            // A leadership that lasts until now had not been replaced when it answered. This spares each leader a read index during the hold.
            let is_led = |image: &ClusterImage| {
                image.partition(id).is_some_and(|state| state.leader_epoch == end.leader_epoch)
            };
            if !is_led(&image) || !is_led(&last) {
                return Err(Void::LeaderChanged(survey::name(&image, id)));
            }
            // A partition without a start was created later.
            let start = starts.get(&id).copied().unwrap_or(Offset::ZERO).min(end.high_watermark);
            partitions.insert(id, PartitionCut { leader: survey::leader(&last, id)?, start, end });
        }
        Ok(Cut { image, partitions })
    }

    /// Returns the metadata of the cut, all of whose partitions have their ends.
    async fn hold_and_note_ends(&mut self, mut image: ClusterImage) -> Result<ClusterImage, Void> {
        self.held_since = (!self.coordinators.is_empty()).then(|| self.host.monotonic());
        let unmarked = self.drain(self.hold).await?;
        loop {
            self.note_ends(&image, survey::progress(&image)).await?;
            image = self.read_index(Some(&image)).await?;
            check_markers(&image, &unmarked)?;
            // One may have been created just now.
            if survey::progress(&image).all(|id| self.ends.contains_key(&id)) {
                break;
            }
        }
        let schemas = image.topic_by_name(SCHEMAS).map(|topic| topic.id);
        self.note_ends(&image, survey::partitions(&image).filter(|id| Some(id.topic) != schemas)).await?;
        // After the records, so that the cut has every schema that they name.
        self.note_ends(&image, survey::partitions(&image).filter(|id| Some(id.topic) == schemas)).await?;
        Ok(image)
    }

    /// The current metadata, if it has the same transaction shards as the `earlier`.
    async fn read_index(&self, earlier: Option<&ClusterImage>) -> Result<ClusterImage, Void> {
        let image = self.step("read the metadata from the controllers", self.host.read_index()).await?;
        if taker(&image) != Some(self.me) {
            return Err(Void::NotTaker);
        }
        if earlier.is_some_and(|earlier| survey::shards(earlier) != survey::shards(&image)) {
            return Err(Void::ShardsChanged);
        }
        Ok(image)
    }

    async fn drain(&self, hold: Duration) -> Result<BTreeSet<TopicId>, Void> {
        let calls = try_join_all(self.coordinators.iter().map(|call| self.host.drain(call, hold)));
        let unmarked = self.step("wait for the markers of committed transactions", calls).await?;
        Ok(unmarked.into_iter().flatten().collect())
    }

    /// Of those partitions that have none yet.
    async fn note_ends(
        &mut self,
        image: &ClusterImage,
        ids: impl Iterator<Item = TopicPartition>,
    ) -> Result<(), Void> {
        let leaders = survey::leaders(image, self.id, ids.filter(|id| !self.ends.contains_key(id)))?;
        let calls = try_join_all(leaders.iter().map(|call| self.host.note_ends(call)));
        let responses = self.step("get the partitions' end offsets", calls).await?;
        for (call, ends) in leaders.into_iter().zip(responses) {
            if let Some(missing) = call.partitions.get(ends.len()) {
                return Err(Void::LeaderChanged(survey::name(image, *missing)));
            }
            self.ends.extend(call.partitions.into_iter().zip(ends));
        }
        Ok(())
    }

    async fn release(&mut self) -> Result<(), Void> {
        let Some(since) = self.held_since.take() else { return Ok(()) };
        self.pause = Some(self.host.monotonic().saturating_sub(since).min(self.hold));
        let step = "confirm the cut with the transaction coordinators";
        // A coordinator that fails must not keep the others from being released.
        let calls = join_all(self.coordinators.iter().map(|call| self.host.release(call)));
        let held: Vec<bool> = self.step(step, async { calls.await.into_iter().collect() }).await?;
        if held.contains(&false) { Err(Void::Lapsed { hold: self.hold, step }) } else { Ok(()) }
    }

    /// Waits for the calls of one step, for no longer than the hold lasts.
    async fn step<T>(
        &self,
        step: &'static str,
        calls: impl Future<Output = Result<T, String>>,
    ) -> Result<T, Void> {
        let hold_left = || Some((self.held_since? + self.hold).saturating_sub(self.host.monotonic()));
        let limit = hold_left().unwrap_or(STEP_TIMEOUT);
        match timeout(self.host, limit, calls).await {
            Some(Ok(response)) => Ok(response),
            _ if hold_left() == Some(Duration::ZERO) => Err(Void::Lapsed { hold: self.hold, step }),
            Some(Err(cause)) => Err(Void::Failed { step, cause }),
            None => Err(Void::Failed { step, cause: format!("no response within {} ms", limit.as_millis()) }),
        }
    }
}

fn check_markers(image: &ClusterImage, unmarked: &BTreeSet<TopicId>) -> Result<(), Void> {
    let restored = unmarked.iter().find_map(|id| image.topic(*id));
    restored.map_or(Ok(()), |topic| Err(Void::MarkersMissing(topic.name.to_string())))
}
