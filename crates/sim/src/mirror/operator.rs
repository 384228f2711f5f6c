//! Who asks for the cutover and the rollback, and when. The task is restarted at random, like a broker's supervisor.

use std::{sync::Arc, time::Duration};

use semel_control::Request;
use semel_metadata::mirror::{ChangeMirror, Mirror, MirrorChange, Phase};
use semel_mirror::{
    cutover::{self, Shell as _},
    proof,
};
use semel_model::MetadataIndex;

use super::{IDLE, MirrorEnding, NAME, Simulation, State, shell::SimShell};
use crate::Flaw;

const QUIET: Duration = Duration::from_millis(500);
/// From the cutover to copying back.
const TRIAL: Duration = Duration::from_secs(4);

impl State {
    /// The request may be lost, or arrive twice and late.
    pub(super) fn change(&mut self, revision: Option<MetadataIndex>, change: MirrorChange) {
        let request = ChangeMirror { name: NAME.to_owned(), revision, change };
        self.target.cluster.ask_controllers(&Request::ChangeMirror(Box::new(request)));
    }

    pub(super) fn mirror(&self) -> Arc<Mirror> {
        self.target.image.mirror(NAME).expect("it was created").clone()
    }

    fn ending(&self) -> Option<MirrorEnding> {
        let mirror = self.mirror();
        self.promoted_at.filter(|at| self.now() >= *at + TRIAL)?;
        Some(match (mirror.is_forced, self.has_stopped) {
            _ if mirror.phase == Phase::RolledBack => MirrorEnding::RolledBack,
            (true, true) => MirrorEnding::Stopped,
            (true, false) => MirrorEnding::Forced,
            _ if mirror.alarm.is_some() => MirrorEnding::Alarmed,
            (false, true) => MirrorEnding::StoppedBack,
            (false, false) => return None,
        })
    }

    fn checkpoint(&mut self, mirror: &Mirror) {
        let positions = proof::checkpoint(&self.target.image, NAME, &self.reports(mirror.revision));
        self.change(Some(mirror.revision), MirrorChange::Checkpoint(positions));
    }
}

impl Simulation {
    pub(super) async fn operate(&self) {
        while self.with(|state| state.ending.is_none()) {
            let (mirror, mut shell) = (self.with(|state| state.mirror()), SimShell::new(self));
            self.with(|state| state.checkpoint(&mirror));
            if self.now() < self.with(|state| state.plan.cutover_at) {
                self.sleep(2 * QUIET).await;
            } else if mirror.phase != Phase::Promoted || self.is_source_unused(&shell, &mirror).await {
                let rollback = !mirror.phase.precedes_cutover();
                let force = !rollback
                    && self.with(|state| {
                        state.plan.forces || state.has_stopped || state.has(Flaw::SourceUnobserved)
                    });
                let request =
                    cutover::Request { rollback, force, dry_run: false, quiet: (!force).then_some(QUIET) };
                let outcome = cutover::attempt(&mut shell, &mirror, request, &|| false).await;
                self.with(|state| state.note(None, || format!("{request:?}: {outcome:?}")));
            }
            self.sleep(IDLE).await;
            self.with(|state| state.ending = state.ending());
        }
        self.read_everything().await;
    }

    /// Whether the source's clients are gone, and have written nothing since the cutover. Raises the alarm if they have.
    async fn is_source_unused(&self, shell: &SimShell<'_>, mirror: &Mirror) -> bool {
        let are_gone = self.with(|state| {
            state.promoted_at.is_some_and(|at| state.now() >= at.max(state.plan.writers_stop_at) + TRIAL)
                && !state.source.cluster.world.truth.has_unfinished_transactions()
        });
        let ends = shell.source_ends(&shell.image()).await.unwrap_or_default();
        if let Some(alarm) = proof::alarm(&shell.image(), NAME, &ends) {
            self.with(|state| state.change(Some(mirror.revision), MirrorChange::Alarm(alarm)));
            return false;
        }
        are_gone && ends.len() == self.with(|state| state.partitions.len())
    }
}
