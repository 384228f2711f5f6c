//! What a controller hears of other nodes' builds, on its way into the metadata.

use semel_metadata::{
    Configs, NodeId, NodeVersion,
    version::{OLDEST, OutdatedCluster},
};
use semel_model::ControllerId;
use semel_rsm::{Ended, Phase};

use super::{Codec, Moment, Node, NodeError, Token, delta_of};
use crate::{
    log_store::LogStore,
    machine::Request,
    ops::versions::{NoteVersion, check_member},
};

/// The most controllers whose builds are remembered: anybody may call itself one.
const PEERS_MAX: usize = 64;

impl<S: LogStore, C: Codec, T> Node<S, C, T> {
    /// As [`request`](Self::request), for a registration or heartbeat of a node of this build, with the cluster-wide settings
    /// in its file. One that could not read the metadata is refused.
    pub fn request_from(
        &mut self,
        moment: &Moment,
        version: NodeVersion,
        file: Configs,
        mut request: Request,
        token: T,
    ) -> Result<(), NodeError> {
        // A registration's build is noted with the first heartbeat, which shows that the registration was taken.
        let (node, is_member) = match &request {
            Request::RegisterBroker(register) => (NodeId::Broker(register.broker.broker), false),
            Request::Heartbeat(beat) => {
                (NodeId::Broker(beat.broker), self.is_current(beat.broker, beat.epoch))
            }
            Request::CoordinatorBeat(beat) => (NodeId::Coordinator(beat.id), true),
            _ => return self.request(moment, request, token),
        };
        self.notice_role();
        if self.driver.phase() == Phase::Active
            && let Err(error) = check_member(self.driver.latest_state().image(), node, &version)
        {
            self.hold(Token::Caller(token), Ended::Answered(Err(error)));
            return Ok(());
        }
        self.record_senders_file(moment, &mut request, file)?;
        self.request(moment, request, token)?;
        if is_member { self.note_version(moment, node, version) } else { Ok(()) }
    }

    /// A controller, this one or another, runs this build.
    pub fn controller_runs(&mut self, id: ControllerId, version: NodeVersion) {
        if self.builds.len() < PEERS_MAX
            || self.builds.contains_key(&id)
            || self.image().controller(id).is_some()
        {
            self.builds.insert(id, version);
        }
    }

    /// The stored metadata, if it is below [`OLDEST`]. A leader would raise it, so the shell first makes sure that no node of an
    /// earlier release is running. Changes nothing.
    pub fn outdated_log(&self) -> Result<Option<OutdatedCluster>, NodeError> {
        let (log, mut image) = (self.raw.store(), self.image().clone());
        if image.metadata_version() < OLDEST {
            for entry in log.read_entries(self.applied + 1, log.last() + 1, u64::MAX)? {
                image.apply_delta(&delta_of(&self.codec, &entry)?);
                if image.metadata_version() >= OLDEST {
                    break;
                }
            }
        }
        Ok(image.check_not_outdated().err())
    }

    /// Errors: the metadata is outdated, and a controller of an earlier release has started since this one did. A follower bears
    /// with the previous release, as it may only be replaying old entries.
    pub(super) fn check_peers_releases(&self) -> Result<(), OutdatedCluster> {
        let leads = self.driver.phase() == Phase::Active;
        let is_too_old = |build: &NodeVersion| build.is_earlier() && (leads || *build.levels.end() < OLDEST);
        if self.builds.values().any(is_too_old) { self.image().check_not_outdated() } else { Ok(()) }
    }

    /// Of those that answer: what another one said may be from before it was replaced.
    pub(super) fn note_controllers_versions(&mut self, moment: &Moment) -> Result<(), NodeError> {
        let heard = self.builds.iter().filter(|(id, _)| self.is_alive(id.0));
        let heard: Vec<_> = heard.map(|(id, version)| (NodeId::Controller(*id), version.clone())).collect();
        heard.into_iter().try_for_each(|(node, version)| self.note_version(moment, node, version))
    }

    fn note_version(&mut self, moment: &Moment, node: NodeId, version: NodeVersion) -> Result<(), NodeError> {
        let note = NoteVersion { node, version };
        if self.driver.phase() == Phase::Active && note.is_news(self.driver.latest_state().image()) {
            self.decide(moment, Request::NoteVersion(note), Token::Own)?;
        }
        Ok(())
    }
}
