//! One attempt to move a mirror's topics, in either direction.
//!
//! A move waits until the [`proof`] holds, copies what goes with the records, closes the logs here, shuts the source's producers out, repeats
//! the proof, and has the controller complete it. An attempt keeps no state: after one was dropped, [`reopen`] undoes what the metadata shows of it.

mod request;
mod shell;
mod wave;

use std::{sync::Arc, time::Duration};

use semel_metadata::{
    ClusterImage,
    mirror::{Mirror, MirrorChange, Phase, Position},
};
use semel_model::MetadataIndex;

use self::{request::Action, shell::timeout};
pub use self::{
    request::{Error, Outcome, Request},
    shell::{Basis, CallResult, Shell},
};
use crate::{
    catalog::{
        Side,
        groups::{CopyMode, Groups, common_ends},
        owners::siblings,
        some_of, warning,
    },
    proof::{self, Observation, Obstacles},
};

const QUIET: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(250);
/// How long an attempt waits for the copy, once nothing moves.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);
/// The longest that the logs are closed for the last look.
const CLOSED_MAX: Duration = Duration::from_secs(10);

/// Tries once to move the topics. `is_abandoned`: nobody waits for the outcome, so nothing is to be moved any more.
pub async fn attempt(
    shell: &mut impl Shell,
    mirror: &Mirror,
    request: Request,
    is_abandoned: &(dyn Fn() -> bool + Sync),
) -> Result<Outcome, Error> {
    let mut moved = match request.action(&shell.image(), shell.name(), mirror)? {
        Action::None if request.rollback => {
            return Ok(shell.settle_fence().await.map(|()| Outcome::AlreadyMoved)?);
        }
        Action::None => return Ok(Outcome::AlreadyMoved),
        Action::Prove => prove_and_move(shell, mirror, request, is_abandoned).await,
        Action::Force => force(shell, mirror, request.dry_run).await,
        Action::Reopen => Err(Error::waiting_for("an interrupted attempt to be undone")),
        Action::CopyBack => {
            let started = shell.change(mirror.revision, MirrorChange::Enter(Phase::CopyingBack)).await;
            Err(started.map_or_else(Error::from, |_| Error::waiting_for("the copy back to start")))
        }
    };
    if let Err(Error::Waiting(waiting_for)) = &mut moved
        && let Some(mirror) = shell.image().mirror(shell.name())
    {
        waiting_for.extend(reopen(shell, mirror).await.err());
    }
    moved.map(Outcome::Moved)
}

/// Undoes the last step of a move that has failed, or whose supervisor has.
pub async fn reopen(shell: &impl Shell, mirror: &Mirror) -> CallResult<()> {
    let phase = match mirror.phase {
        Phase::Promoting => Phase::Copying,
        Phase::RollingBack => Phase::CopyingBack,
        _ => return Ok(()),
    };
    shell.change(mirror.revision, MirrorChange::Enter(phase)).await?;
    shell.settle_fence().await
}

/// Returns the evidence.
async fn prove_and_move(
    shell: &mut impl Shell,
    mirror: &Mirror,
    request: Request,
    is_abandoned: &(dyn Fn() -> bool + Sync),
) -> Result<Vec<u8>, Error> {
    let (from, to, closed) = match request.rollback {
        false => (Side::Source, Side::Here, Phase::Promoting),
        true => (Side::Here, Side::Source, Phase::RollingBack),
    };
    let first = observe(shell, &shell.image()).await?;
    let groups = shell.groups(from, mirror).await?;
    let (since, quiet) = (shell.now().monotonic, request.quiet.unwrap_or(QUIET));
    let proven = loop {
        shell.sleep(POLL).await;
        let (image, elapsed) = (shell.image(), shell.now().monotonic - since);
        let later = observe(shell, &image).await?;
        match proof::prove(&image, shell.name(), &first, &later, elapsed) {
            _ if is_abandoned() => return Err(Error::Waiting(Vec::new())),
            Ok(_) if elapsed >= quiet => break later,
            Err(obstacles) if obstacles.are_final() || elapsed >= quiet.max(CATCH_UP_TIMEOUT) => {
                return Err(obstacles.into());
            }
            _ => {}
        }
    };
    // A rollback closes the logs here, so a slow producer gets an error.
    if request.quiet.is_none() && !request.rollback {
        check_silence(&shell.image(), &proven)?;
    }
    none_of("groups' offsets to be stable", &groups.unstable)?;
    let starts = shell.source_starts(&shell.image()).await?;
    let mut warnings = proof::compare_starts(&shell.image(), &proven, &starts)?;

    shell.copy_acls_and_schemas(mirror).await?;
    let image = shell.image();
    let mut ends = common_ends(&image, shell.name(), &proven.reports);
    for (sibling, _) in siblings(&image, shell.name()) {
        ends.extend(common_ends(&image, sibling, &shell.reports_of(&image, sibling).await));
    }
    let turn = shell.turn().await;
    let later = check_coordinators(shell, mirror, from, &groups).await?;
    let (moving, left_behind) = wave::select((&image, shell.name()), to, (&groups, later), &ends)?;
    let mode = if request.dry_run { CopyMode::DryRun } else { CopyMode::Follow };
    let copied = shell.copy_groups(to, &moving, &ends, mode).await?;
    none_of("groups to have no members in the cluster that they move to", &copied.blocked)?;
    warnings.extend(left_behind.into_iter().chain(copied.warnings));
    let text = "These groups read other mirrors' topics and have stopped, so their offsets are copied too";
    warnings.extend(warning(text, &copied.carried));
    if !request.dry_run {
        shell.hand_over(to, &moving).await?;
    }
    drop(turn);
    // A topic or a partition that this adds has no first observation, which fails the last look.
    none_of("these to be resolved", &shell.copy_topics(mirror).await?)?;

    let (image, revision) = match request.dry_run {
        _ if is_abandoned() => return Err(Error::Waiting(Vec::new())),
        true => (shell.image(), mirror.revision),
        false => advance(shell, mirror.revision, MirrorChange::Enter(closed)).await?,
    };
    let quiet = shell.now().monotonic - since;
    let last_look = async {
        let fenced = if request.rollback { Vec::new() } else { shell.raise_fence(request.dry_run).await? };
        let last = check_coordinators(shell, mirror, from, &groups).await?;
        let active_groups = last.tied().filter(|id| last.active.contains(id)).cloned().collect();
        Ok::<_, Error>((fenced, active_groups, shell.now().monotonic - since, observe(shell, &image).await?))
    };
    let (fenced, active_groups, elapsed, last) = timeout(shell, CLOSED_MAX, last_look)
        .await
        .ok_or_else(|| "the last look has timed out".to_owned())??;
    let positions = proof::prove(&image, shell.name(), &first, &last, elapsed)?;
    let evidence =
        shell.evidence(mirror, &image, &last, Basis::Proven { quiet, warnings, active_groups, fenced });
    if !request.dry_run {
        advance(shell, revision, MirrorChange::Complete(positions, evidence.clone())).await?;
        shell.settle_fence().await?;
    }
    Ok(evidence)
}

/// Errors: a partition's producers have paused before, and may be doing so again.
fn check_silence(image: &ClusterImage, observed: &Observation) -> Result<(), Error> {
    let slow = observed.reports.iter().filter(|(_, report)| !report.silence_left.is_zero());
    let names = slow.filter_map(|(id, _)| Some(format!("{}-{}", image.topic(id.topic)?.name, id.partition)));
    let what = "producers to be silent for three times their longest pause (if they have stopped, add --quiet-for 2s)";
    none_of(what, &names.collect::<Vec<_>>())
}

/// Returns the groups as they are now. A transaction that has written nothing yet would still get its markers after the move.
async fn check_coordinators(
    shell: &impl Shell,
    mirror: &Mirror,
    side: Side,
    first: &Groups,
) -> Result<Groups, Error> {
    none_of("open transactions to end", &shell.open_transactions(side).await?)?;
    let groups = shell.groups(side, mirror).await?;
    none_of("groups' offsets to be stable", &groups.unstable)?;
    none_of("groups to stop committing", &groups.moved_since(first))?;
    Ok(groups)
}

/// Returns the evidence. It is stored before any transaction is aborted, so a repeated attempt still lists them.
async fn force(shell: &impl Shell, mirror: &Mirror, is_dry_run: bool) -> Result<Vec<u8>, Error> {
    let (mut image, mut revision, mut evidence) = (shell.image(), mirror.revision, mirror.evidence.clone());
    let source = timeout(shell, CATCH_UP_TIMEOUT, shell.source_ends(&image)).await.and_then(Result::ok);
    let mut observed = Observation { source: source.unwrap_or_default(), ..Default::default() };
    if mirror.phase == Phase::Copying && !is_dry_run {
        (image, revision) = advance(shell, revision, MirrorChange::Enter(Phase::Promoting)).await?;
    }
    if mirror.phase != Phase::Forcing {
        until_forced(shell, &image, &mut observed, false).await?;
        evidence = shell.evidence(mirror, &image, &observed, Basis::Forced);
    }
    if is_dry_run {
        return Ok(evidence);
    }
    if mirror.phase != Phase::Forcing {
        (image, revision) = advance(shell, revision, MirrorChange::Force(evidence.clone())).await?;
    }
    let mut positions = until_forced(shell, &image, &mut observed, true).await?;
    // The alarm is for records that the evidence does not mention.
    let (ends, now) = (shell.ends_in(&evidence), shell.now().wall);
    for Position { partition: id, progress, .. } in &mut positions {
        let known =
            image.topic(id.topic).and_then(|topic| ends.get(&(topic.name.to_string(), id.partition.0)));
        progress.source_end = known.map(|end| (*end, now));
    }
    advance(shell, revision, MirrorChange::Complete(positions, evidence.clone())).await?;
    Ok(evidence)
}

async fn until_forced(
    shell: &impl Shell,
    image: &ClusterImage,
    observed: &mut Observation,
    is_last: bool,
) -> Result<Vec<Position>, Obstacles> {
    let deadline = shell.now().monotonic + CATCH_UP_TIMEOUT;
    loop {
        observed.reports = shell.reports(image).await;
        match proof::force(image, shell.name(), observed, is_last) {
            Err(_) if shell.now().monotonic < deadline => shell.sleep(POLL).await,
            outcome => return outcome,
        }
    }
}

/// The source comes last, which leaves a late writer the least time before the move.
async fn observe(shell: &impl Shell, image: &ClusterImage) -> CallResult<Observation> {
    let reports = shell.reports(image).await;
    Ok(Observation { reports, source: shell.source_ends(image).await? })
}

/// Changes the phase. Returns the new revision, and an image in which that is the mirror's last one.
async fn advance(
    shell: &impl Shell,
    revision: MetadataIndex,
    change: MirrorChange,
) -> CallResult<(Arc<ClusterImage>, MetadataIndex)> {
    let (revision, image) = (shell.change(revision, change).await?, shell.image());
    let mirror = image.mirror(shell.name()).filter(|mirror| mirror.revision == revision);
    let phase = mirror.ok_or("the mirror has changed meanwhile")?.phase.name();
    tracing::info!(mirror = shell.name(), phase, "mirror changed phase");
    Ok((image, revision))
}

fn none_of(what: &str, names: &[String]) -> Result<(), Error> {
    if names.is_empty() { Ok(()) } else { Err(Error::waiting_for(format!("{what}: {}", some_of(names)))) }
}
