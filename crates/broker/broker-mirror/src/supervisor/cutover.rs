//! One attempt to move a mirror's topics, in either direction. [`semel_mirror::proof`] decides.

use std::{sync::Arc, time::Duration};

use prost::Message as _;
use semel_broker_ops::Failure;
use semel_metadata::{
    ClusterImage,
    mirror::{Mirror, MirrorChange, Phase},
};
use semel_mirror::{
    catalog::some_of,
    proof::{self, Observation, Obstacles},
};
use semel_model::{MetadataIndex, Offset};
use semel_proto::mirror_v1::{CutoverRequest, CutoverResponse, Evidence};
use tokio::time::{Instant, sleep, timeout};

use super::{evidence, state::Supervisor};
use crate::{
    catalog::{self, CopyMode, Groups, Side},
    node::invalid,
    reports::Reports,
    status,
};

const QUIET_MS: u32 = 2_000;
const QUIET_MS_MAX: u32 = 60_000;
const POLL: Duration = Duration::from_millis(250);
/// How long an attempt waits for the copy, once nothing moves.
const PATIENCE: Duration = Duration::from_secs(3);
/// The longest that the logs are closed for the last look.
const CLOSED_MAX: Duration = Duration::from_secs(10);

/// What an attempt has to wait for.
struct Waiting(Vec<String>);

impl From<String> for Waiting {
    fn from(problem: String) -> Self {
        Self(vec![format!("this to be resolved: {problem}")])
    }
}

impl From<Obstacles> for Waiting {
    fn from(obstacles: Obstacles) -> Self {
        Self(obstacles.lines())
    }
}

fn none_of(what: &str, names: &[String]) -> Result<(), Waiting> {
    if names.is_empty() { Ok(()) } else { Err(Waiting(vec![format!("{what}: {}", some_of(names))])) }
}

impl Supervisor {
    /// `is_abandoned`: nobody waits for the answer, so nothing is to be moved any more.
    pub(super) async fn cut_over(
        &mut self,
        request: &CutoverRequest,
        is_abandoned: &(dyn Fn() -> bool + Sync),
    ) -> Result<CutoverResponse, Failure> {
        let mirror = self.node.mirror(&self.name)?;
        let outcome = match self.admit(request, &mirror)? {
            Some(done) => Ok(done),
            None if request.force => self.force(&mirror, request.dry_run).await,
            None if mirror.phase == Phase::Promoted => {
                let started = self
                    .node
                    .change(&self.name, mirror.revision, MirrorChange::Enter(Phase::CopyingBack))
                    .await;
                Err(started
                    .map_or_else(Waiting::from, |_| Waiting(vec!["the copy back to start".to_owned()])))
            }
            None if matches!(mirror.phase, Phase::Promoting | Phase::RollingBack) => {
                Err(Waiting(vec!["an interrupted attempt to be undone".to_owned()]))
            }
            None => self.prove_and_move(request, &mirror, is_abandoned).await,
        };
        Ok(match outcome {
            Ok(evidence) => CutoverResponse { waiting_for: Vec::new(), evidence: Some(evidence) },
            Err(Waiting(mut waiting_for)) => {
                waiting_for.extend(self.reopen(&*self.node.mirror(&self.name)?).await.err());
                CutoverResponse { waiting_for, evidence: None }
            }
        })
    }

    /// The evidence, if the move has been made already.
    fn admit(&self, request: &CutoverRequest, mirror: &Mirror) -> Result<Option<Evidence>, Failure> {
        let (name, image) = (&self.name, self.node.image());
        let stopped = image
            .topics_of_mirror(name)
            .find_map(|(topic, mirrored)| Some((&topic.name, mirrored.stopped.as_ref()?)));
        Err(invalid(match (request.rollback, mirror.phase) {
            _ if request.quiet_ms > Some(QUIET_MS_MAX) => {
                format!("the quiet time must be at most {QUIET_MS_MAX} ms")
            }
            _ if request.force && (request.rollback || request.quiet_ms.is_some()) => {
                "only a cutover can be forced, and it has no quiet time".to_owned()
            }
            (true, Phase::RolledBack)
            | (false, Phase::Promoted | Phase::CopyingBack | Phase::RollingBack) => {
                let mut evidence = status::evidence(mirror).unwrap_or_default();
                evidence.warnings.extend(mirror.alarm.clone());
                return Ok(Some(evidence));
            }
            (false, Phase::RolledBack) => format!(
                "mirror {name} was rolled back: to move again, delete it with its topics and create it again"
            ),
            (true, phase) if phase.precedes_cutover() => {
                format!("mirror {name} has not been cut over, so the source still has everything")
            }
            _ if image.topics_of_mirror(name).next().is_none() => {
                format!("mirror {name} has no topics: see `semel mirror describe {name}`")
            }
            _ if request.force => return Ok(None),
            (_, Phase::Forcing) => {
                format!("a forced cutover of mirror {name} was interrupted: repeat it with --force")
            }
            _ if mirror.is_forced => {
                format!("mirror {name} cannot be rolled back, because its cutover was forced")
            }
            _ if let Some(alarm) = &mirror.alarm => {
                format!("mirror {name} cannot be rolled back with the same offsets: {alarm}")
            }
            _ if let Some((topic, why)) = stopped => format!("topic {topic} is stopped: {why}"),
            _ if mirror.spec.paused => format!("mirror {name} is paused: run `semel mirror resume {name}`"),
            (_, Phase::Promoted) if request.dry_run => {
                format!("nothing is being copied back yet: run `semel mirror copy-back {name}` first")
            }
            _ => return Ok(None),
        }))
    }

    async fn prove_and_move(
        &mut self,
        request: &CutoverRequest,
        mirror: &Mirror,
        is_abandoned: &(dyn Fn() -> bool + Sync),
    ) -> Result<Evidence, Waiting> {
        let (node, source, name) = (self.node.clone(), self.source.clone(), self.name.clone());
        let (from, to, closed) = match request.rollback {
            false => (Side::Source, Side::Here, Phase::Promoting),
            true => (Side::Here, Side::Source, Phase::RollingBack),
        };
        let (quiet, first) = (
            Duration::from_millis(request.quiet_ms.unwrap_or(QUIET_MS).into()),
            self.observe(&node.image()).await?,
        );
        let groups = catalog::read_groups(&node, &source, from, &name, mirror).await?;
        let since = Instant::now();
        let proven = loop {
            sleep(POLL).await;
            let (image, elapsed) = (node.image(), since.elapsed());
            let later = self.observe(&image).await?;
            match proof::prove(&image, &name, &first, &later, elapsed) {
                _ if is_abandoned() => return Err(Waiting(Vec::new())),
                Ok(_) if elapsed >= quiet => break later,
                Err(obstacles) if obstacles.are_final() || elapsed >= quiet.max(PATIENCE) => {
                    return Err(obstacles.into());
                }
                _ => {}
            }
        };
        none_of("groups' offsets to be stable", &groups.unstable)?;
        self.check_coordinators(mirror, from, &groups).await?;
        let of_starts =
            proof::compare_starts(&node.image(), &proven, &self.source_starts(&node.image()).await?)?;
        self.sync_acls(mirror).await?;
        self.sync_schemas(mirror, true).await?;
        let (ends, mode) = (
            self.common_ends(&node.image(), &proven.reports),
            if request.dry_run { CopyMode::DryRun } else { CopyMode::Follow },
        );
        let copied = self.groups.copy(&node, &source, to, &groups, &ends, mode).await?;
        none_of("groups to have no members in the cluster that they move to", &copied.blocked)?;
        self.status.lock().copied.groups = copied.in_sync as i32;
        // A topic or a partition that this adds has no first observation, which fails the last look.
        none_of("these to be resolved", &self.sync_topics(mirror).await?)?;

        let image = match request.dry_run {
            _ if is_abandoned() => return Err(Waiting(Vec::new())),
            true => node.image(),
            false => self.advance(mirror.revision, MirrorChange::Enter(closed)).await?,
        };
        let elapsed = since.elapsed();
        let last_look = async {
            let active = self.check_coordinators(mirror, from, &groups).await?;
            Ok::<_, Waiting>((active, since.elapsed(), self.observe(&image).await?))
        };
        let (active, observed_after, last) =
            timeout(CLOSED_MAX, last_look).await.map_err(|_| "the last look has timed out".to_owned())??;
        let positions = proof::prove(&image, &name, &first, &last, observed_after)?;
        let mut evidence = Evidence {
            quiet_ms: elapsed.as_millis() as u32,
            ..self.evidence(&image, &last, request.dry_run)
        };
        evidence.warnings.extend([of_starts, copied.warnings].concat());
        evidence.warnings.extend(evidence::left_behind(
            &active,
            &catalog::unmirrored_topics(&node, &name, mirror),
            request.rollback,
        ));
        if !request.dry_run {
            self.advance(self.revision(&image)?, MirrorChange::Complete(positions, evidence.encode_to_vec()))
                .await?;
        }
        Ok(evidence)
    }

    /// Returns the groups with members. A transaction that has written nothing yet would still get its markers after the move.
    async fn check_coordinators(
        &self,
        mirror: &Mirror,
        side: Side,
        first: &Groups,
    ) -> Result<Vec<String>, Waiting> {
        none_of(
            "open transactions to end",
            &catalog::open_transactions(&self.node, &self.source, side, &self.name).await?,
        )?;
        let groups = catalog::read_groups(&self.node, &self.source, side, &self.name, mirror).await?;
        none_of("groups' offsets to be stable", &groups.unstable)?;
        none_of("groups to stop committing", &groups.moved_since(first))?;
        Ok(groups.active)
    }

    async fn force(&self, mirror: &Mirror, is_dry_run: bool) -> Result<Evidence, Waiting> {
        let (mut image, name) = (self.node.image(), &*self.name);
        let ends =
            async { Some(self.source_ends(&image, &self.mirrored_metadata(&image).await.ok()?).await) };
        let source = timeout(PATIENCE, ends).await.ok().flatten().unwrap_or_default();
        let mut observed = Observation { source, ..Default::default() };
        if mirror.phase == Phase::Copying && !is_dry_run {
            image = self.advance(mirror.revision, MirrorChange::Enter(Phase::Promoting)).await?;
        }
        let mut evidence = status::evidence(mirror).unwrap_or_default();
        if mirror.phase != Phase::Forcing {
            self.until_forced(&image, &mut observed, false).await?;
            evidence = Evidence { forced: true, ..self.evidence(&image, &observed, is_dry_run) };
            evidence.warnings.extend(evidence::may_be_missing(
                &image,
                name,
                &observed,
                self.node.clock.now(),
            ));
            evidence
                .warnings
                .extend(mirror.trouble.iter().map(|trouble| format!("The mirror was failing: {trouble}")));
        }
        if is_dry_run {
            return Ok(Evidence { dry_run: true, ..evidence });
        }
        if mirror.phase != Phase::Forcing {
            image =
                self.advance(self.revision(&image)?, MirrorChange::Force(evidence.encode_to_vec())).await?;
        }
        let mut positions = self.until_forced(&image, &mut observed, true).await?;
        // The alarm is for records that the evidence does not mention.
        let by_name: std::collections::BTreeMap<_, _> =
            evidence.topics.iter().map(|topic| (&*topic.name, topic)).collect();
        for position in &mut positions {
            let (id, now) = (position.partition, self.node.clock.now());
            let topic = image.topic(id.topic).and_then(|topic| by_name.get(topic.name.as_str()));
            let at = id.partition.0 as usize;
            let known =
                topic.and_then(|topic| topic.source_end_offsets.get(at).max(topic.end_offsets.get(at)));
            position.progress.source_end = known.map(|end| (Offset(*end), now));
        }
        self.advance(self.revision(&image)?, MirrorChange::Complete(positions, evidence.encode_to_vec()))
            .await?;
        Ok(evidence)
    }

    async fn until_forced(
        &self,
        image: &ClusterImage,
        observed: &mut Observation,
        is_last: bool,
    ) -> Result<Vec<semel_metadata::mirror::Position>, Obstacles> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            observed.reports = Reports::gather(&self.node, image, &self.name).await.partitions;
            match proof::force(image, &self.name, observed, is_last) {
                Err(_) if Instant::now() < deadline => sleep(POLL).await,
                outcome => return outcome,
            }
        }
    }

    /// The source comes last, which leaves a late writer the least time before the move.
    async fn observe(&self, image: &ClusterImage) -> Result<Observation, String> {
        let (reports, metadata) =
            tokio::join!(Reports::gather(&self.node, image, &self.name), self.mirrored_metadata(image));
        Ok(Observation { source: self.source_ends(image, &metadata?).await, reports: reports.partitions })
    }

    /// Changes the phase. Returns an image in which that is the mirror's last revision.
    async fn advance(
        &self,
        revision: MetadataIndex,
        change: MirrorChange,
    ) -> Result<Arc<ClusterImage>, String> {
        let (index, image) =
            (self.node.change(&self.name, revision, change).await?.metadata_index, self.node.image());
        let mirror = image
            .mirror(&self.name)
            .filter(|mirror| mirror.revision.0 == index)
            .ok_or("the mirror has changed meanwhile")?;
        tracing::info!(mirror = &*self.name, phase = mirror.phase.name(), "mirror changed phase");
        Ok(image)
    }

    fn revision(&self, image: &ClusterImage) -> Result<MetadataIndex, String> {
        Ok(image.mirror(&self.name).ok_or("the mirror has been deleted")?.revision)
    }

    fn evidence(&self, image: &ClusterImage, observed: &Observation, dry_run: bool) -> Evidence {
        Evidence {
            time_ms: self.node.clock.now().0,
            dry_run,
            copied: Some(self.status.lock().copied),
            ..evidence::of(image, &self.name, observed)
        }
    }
}
