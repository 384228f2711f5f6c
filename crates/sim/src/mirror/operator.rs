//! Who asks for the cutover and the rollback, and when. The task is restarted at random, like a broker's supervisor.

use std::{sync::Arc, time::Duration};

use semel_control::Request;
use semel_metadata::mirror::{ChangeMirror, Mirror, MirrorChange, Phase};
use semel_mirror::{
    catalog::commits::GroupMemory,
    cutover::{self, Shell as _},
    proof,
};
use semel_model::MetadataIndex;

use super::{IDLE, MirrorEnding, Simulation, State, Wave, shell::SimShell};
use crate::Flaw;

const QUIET: Duration = Duration::from_millis(500);
/// From the cutover to copying back.
const TRIAL: Duration = Duration::from_secs(4);

impl State {
    /// The request may be lost, or arrive twice and late.
    pub(super) fn change(&mut self, mirror: &str, revision: Option<MetadataIndex>, change: MirrorChange) {
        let request = ChangeMirror { name: mirror.to_owned(), revision, change };
        self.target.cluster.ask_controllers(&Request::ChangeMirror(Box::new(request)));
    }

    pub(super) fn mirror(&self, wave: usize) -> Arc<Mirror> {
        self.target.image.mirror(self.waves[wave].name).expect("it was created").clone()
    }

    fn ending(&self, wave: usize) -> Option<MirrorEnding> {
        let (mirror, Wave { promoted_at, has_stopped, .. }) = (self.mirror(wave), &self.waves[wave]);
        promoted_at.filter(|at| self.now() >= *at + TRIAL)?;
        // The job cannot go back without the input that it has read.
        let is_stuck =
            wave == 0 && self.waves.iter().any(|other| other.ending == Some(MirrorEnding::StoppedBack));
        Some(match (mirror.is_forced, has_stopped) {
            _ if mirror.phase == Phase::RolledBack => MirrorEnding::RolledBack,
            (true, true) => MirrorEnding::Stopped,
            (true, false) => MirrorEnding::Forced,
            _ if mirror.alarm.is_some() => MirrorEnding::Alarmed,
            (false, true) => MirrorEnding::StoppedBack,
            _ if is_stuck => MirrorEnding::StoppedBack,
            (false, false) => return None,
        })
    }

    fn checkpoint(&mut self, name: &str, mirror: &Mirror) {
        let positions = proof::checkpoint(&self.target.image, name, &self.reports(name, mirror.revision));
        self.change(name, Some(mirror.revision), MirrorChange::Checkpoint(positions));
    }
}

impl Simulation {
    pub(super) async fn operate(&self, wave: usize) {
        let (name, mut memory) = (self.with(|state| state.waves[wave].name), GroupMemory::default());
        while self.with(|state| state.waves[wave].ending.is_none()) {
            let mirror = self.with(|state| state.mirror(wave));
            self.with(|state| state.checkpoint(name, &mirror));
            self.with(|state| state.follow_group(wave, &mut memory));
            let mut shell = SimShell::new(self, wave, &mut memory);
            if self.now() < self.with(|state| state.plan.cutover_at + state.waves[wave].delay) {
                self.sleep(2 * QUIET).await;
            } else if mirror.phase != Phase::Promoted || self.is_source_unused(wave, &shell, &mirror).await {
                let rollback = !mirror.phase.precedes_cutover();
                let force = !rollback
                    && self.with(|state| {
                        state.plan.forces
                            || state.waves[wave].has_stopped
                            || state.has(Flaw::SourceUnobserved)
                    });
                let request =
                    cutover::Request { rollback, force, dry_run: false, quiet: (!force).then_some(QUIET) };
                let outcome = cutover::attempt(&mut shell, &mirror, request, &|| false).await;
                self.with(|state| state.note(None, || format!("{name}: {request:?}: {outcome:?}")));
            }
            self.sleep(IDLE).await;
            self.with(|state| state.waves[wave].ending = state.ending(wave));
        }
        self.read_everything(wave).await;
    }

    /// Whether the source's clients are gone, and have written nothing since the cutover. Raises the alarm if they have.
    async fn is_source_unused(&self, wave: usize, shell: &SimShell<'_>, mirror: &Mirror) -> bool {
        let are_gone = self.with(|state| {
            state.waves[wave]
                .promoted_at
                .is_some_and(|at| state.now() >= at.max(state.plan.writers_stop_at) + TRIAL)
                && !state.source.cluster.world.truth.has_unfinished_transactions()
                && (wave != 0 || !state.is_job_due())
        });
        let ends = shell.source_ends(&shell.image()).await.unwrap_or_default();
        if let Some(alarm) = proof::alarm(&shell.image(), shell.name(), &ends) {
            self.with(|state| {
                state.change(state.waves[wave].name, Some(mirror.revision), MirrorChange::Alarm(alarm))
            });
            return false;
        }
        are_gone && ends.len() == self.with(|state| state.waves[wave].ids.len())
    }
}
