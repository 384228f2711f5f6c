//! One attempt at a cut: the order of the steps, and what voids it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use semel_metadata::{ClusterImage, CoordinatorKind};
use semel_model::{BrokerId, Offset, TopicId, TopicPartition};

use crate::{
    CoordinatorCall, Cut, End, Extent, HoldRequest, Response, Step, Void,
    survey::{self, Owners, taker},
};

/// For a step during which commits go on.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
const SCHEMAS: &str = "_schemas";

/// One attempt at a cut. Its first step is [`Step::ReadIndex`], so a broker that is cut off from the controllers pauses nothing.
///
/// Times are by a monotonic clock.
#[derive(Debug)]
pub struct Attempt {
    me: BrokerId,
    id: u64,
    hold: Duration,
    stage: Stage,
    /// The metadata from before the starts.
    first: ClusterImage,
    /// The metadata of the cut, once the groups' ends are noted.
    image: ClusterImage,
    owners: Owners,
    unmarked: BTreeSet<TopicId>,
    starts: BTreeMap<TopicPartition, Offset>,
    ends: BTreeMap<TopicPartition, End>,
    /// From the request for the hold until that for the release.
    held_since: Option<Duration>,
    pause: Option<Duration>,
    pub(crate) void: Option<Void>,
}

/// The step that is under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Survey,
    Prepare,
    Starts,
    Hold,
    GroupEnds,
    Metadata,
    DataEnds,
    SchemaEnds,
    Release,
    Confirm,
}

impl Stage {
    const fn purpose(self) -> &'static str {
        match self {
            Self::Survey | Self::Metadata | Self::Confirm => "read the metadata from the controllers",
            Self::Prepare | Self::Hold => "wait for the markers of committed transactions",
            Self::Starts => "get the partitions' start offsets",
            Self::GroupEnds | Self::DataEnds | Self::SchemaEnds => "get the partitions' end offsets",
            Self::Release => "confirm the cut with the transaction coordinators",
        }
    }
}

impl Attempt {
    /// `id` is random, and `hold` is [`Pacing::hold`](crate::Pacing::hold).
    #[must_use]
    pub fn new(me: BrokerId, id: u64, hold: Duration) -> Self {
        Self {
            me,
            id,
            hold,
            stage: Stage::Survey,
            first: ClusterImage::new(),
            image: ClusterImage::new(),
            owners: Owners::new(),
            unmarked: BTreeSet::new(),
            starts: BTreeMap::new(),
            ends: BTreeMap::new(),
            held_since: None,
            pause: None,
            void: None,
        }
    }

    /// How long the step that begins now may take.
    #[must_use]
    pub fn timeout(&self, now: Duration) -> Duration {
        self.held_since.map_or(STEP_TIMEOUT, |since| (since + self.hold).saturating_sub(now))
    }

    /// The time from the request for the hold to that for the release; `None` if nothing was held.
    #[must_use]
    pub const fn pause(&self) -> Option<Duration> {
        self.pause
    }

    /// Takes the result of the last step, and returns the next. An attempt that fails releases its hold first.
    pub fn advance(&mut self, now: Duration, response: Result<Response, String>) -> Step {
        if let Some(void) = &self.void {
            return Step::Done(Err(void.clone()));
        }
        let step = self.stage.purpose();
        let next = match response {
            Ok(response) => self.next(now, response),
            Err(_) if self.timeout(now).is_zero() => Err(Void::Lapsed { hold: self.hold, step }),
            Err(cause) => Err(Void::Failed { step, cause }),
        };
        next.unwrap_or_else(|void| {
            self.void = Some(void.clone());
            self.release(now).unwrap_or(Step::Done(Err(void)))
        })
    }

    fn next(&mut self, now: Duration, response: Response) -> Result<Step, Void> {
        let step = self.stage.purpose();
        match (self.stage, response) {
            (Stage::Survey, Response::Image(image)) => {
                (self.first, self.image) = (image.clone(), image);
                self.check(&self.image)?;
                survey::leaders(&self.image, survey::partitions(&self.image))?;
                self.owners = survey::owners(&self.image)?;
                if self.owners.is_empty() {
                    return self.note_starts();
                }
                Ok(self.call(Stage::Prepare, HoldRequest::Drain(Duration::ZERO)))
            }
            (Stage::Prepare, Response::Drained(unmarked)) => {
                self.unmarked = unmarked;
                self.check_markers()?;
                self.note_starts()
            }
            (Stage::Starts, Response::Starts(starts)) => {
                self.starts = starts;
                if self.owners.is_empty() {
                    return Ok(self.note_group_ends()?.unwrap_or_else(|| self.read_index(Stage::Metadata)));
                }
                self.held_since = Some(now);
                Ok(self.call(Stage::Hold, HoldRequest::Drain(self.hold)))
            }
            (Stage::Hold, Response::Drained(unmarked)) => {
                self.unmarked = unmarked;
                Ok(self.note_group_ends()?.unwrap_or_else(|| self.read_index(Stage::Metadata)))
            }
            (Stage::GroupEnds, Response::Ends(ends)) => {
                self.ends.extend(ends);
                survey::partitions_of(&self.image, CoordinatorKind::Group)
                    .try_for_each(|id| self.end(id).map(drop))?;
                Ok(self.read_index(Stage::Metadata))
            }
            (Stage::Metadata, Response::Image(image)) => {
                self.check(&image)?;
                self.image = image;
                self.check_markers()?;
                // `__consumer_offsets` may have been created just now.
                if let Some(step) = self.note_group_ends()? {
                    return Ok(step);
                }
                self.stage = Stage::DataEnds;
                let schemas = self.image.topic_by_name(SCHEMAS).map(|topic| topic.id);
                let rest = survey::partitions(&self.image)
                    .filter(|id| !self.ends.contains_key(id) && Some(id.topic) != schemas);
                survey::leaders(&self.image, rest).map(Step::NoteEnds)
            }
            (Stage::DataEnds | Stage::SchemaEnds, Response::Ends(ends)) => {
                self.ends.extend(ends);
                // After the records, so that the cut has every schema that they name.
                if let Some(schemas) =
                    self.image.topic_by_name(SCHEMAS).filter(|_| self.stage == Stage::DataEnds)
                {
                    self.stage = Stage::SchemaEnds;
                    return survey::leaders(&self.image, schemas.iter().map(|(id, _)| id))
                        .map(Step::NoteEnds);
                }
                Ok(self.release(now).unwrap_or_else(|| self.read_index(Stage::Confirm)))
            }
            (Stage::Release, Response::Released(true)) => Ok(self.read_index(Stage::Confirm)),
            (Stage::Release, Response::Released(false)) => Err(Void::Lapsed { hold: self.hold, step }),
            (Stage::Confirm, Response::Image(last)) => {
                self.check(&last)?;
                let extents = survey::partitions(&self.image).map(|id| Ok((id, self.extent(id, &last)?)));
                let partitions = extents.collect::<Result<_, Void>>()?;
                Ok(Step::Done(Ok(Box::new(Cut { image: self.image.clone(), partitions }))))
            }
            _ => Err(Void::Failed { step, cause: "the response belongs to another step".to_owned() }),
        }
    }

    const fn read_index(&mut self, stage: Stage) -> Step {
        self.stage = stage;
        Step::ReadIndex
    }

    fn call(&mut self, stage: Stage, request: HoldRequest) -> Step {
        self.stage = stage;
        let calls = self.owners.clone().into_iter();
        let calls =
            calls.map(|(address, shards)| CoordinatorCall { address, shards, attempt: self.id, request });
        Step::Coordinators(calls.collect())
    }

    fn note_starts(&mut self) -> Result<Step, Void> {
        self.stage = Stage::Starts;
        survey::leaders(&self.image, survey::partitions(&self.image)).map(Step::NoteStarts)
    }

    /// `None` if they are all noted.
    fn note_group_ends(&mut self) -> Result<Option<Step>, Void> {
        self.stage = Stage::GroupEnds;
        let groups = survey::partitions_of(&self.image, CoordinatorKind::Group);
        let leaders = survey::leaders(&self.image, groups.filter(|id| !self.ends.contains_key(id)))?;
        Ok((!leaders.partitions.is_empty()).then_some(Step::NoteEnds(leaders)))
    }

    /// `None` if nothing is held.
    fn release(&mut self, now: Duration) -> Option<Step> {
        self.pause = Some(now.saturating_sub(self.held_since.take()?).min(self.hold));
        Some(self.call(Stage::Release, HoldRequest::Release))
    }

    fn check(&self, image: &ClusterImage) -> Result<(), Void> {
        if taker(image) != Some(self.me) {
            return Err(Void::NotTaker);
        }
        if survey::shards(image) != survey::shards(&self.first) {
            return Err(Void::ShardsChanged);
        }
        Ok(())
    }

    fn check_markers(&self) -> Result<(), Void> {
        let restored = self.unmarked.iter().find_map(|id| self.image.topic(*id));
        restored.map_or(Ok(()), |topic| Err(Void::MarkersMissing(topic.name.to_string())))
    }

    fn end(&self, id: TopicPartition) -> Result<End, Void> {
        self.ends.get(&id).copied().ok_or_else(|| Void::LeaderChanged(survey::name(&self.image, id)))
    }

    fn extent(&self, id: TopicPartition, last: &ClusterImage) -> Result<Extent, Void> {
        let end = self.end(id)?;
        // A leadership that lasts until now had not been replaced when it answered. This spares each leader a read index during the hold.
        let is_led = |image: &ClusterImage| {
            image.partition(id).is_some_and(|state| state.leader_epoch == end.leader_epoch)
        };
        if !is_led(&self.image) || !is_led(last) {
            return Err(Void::LeaderChanged(survey::name(&self.image, id)));
        }
        // A partition without a start was created later.
        let start = self.starts.get(&id).copied().unwrap_or(Offset::ZERO).min(end.high_watermark);
        Ok(Extent { leader: survey::leader(last, id)?, start, end })
    }
}
