//! The settings in nodes' files on their way into the metadata, and those of them that a leader's timers follow.

use std::time::Duration;

use semel_metadata::{
    Configs,
    config::{FileOwner, broker},
};
use semel_model::{ControllerId, MetadataIndex};
use semel_rsm::Phase;

use super::{Codec, Moment, Node, NodeError, Token};
use crate::{
    log_store::LogStore,
    machine::Request,
    ops::file_settings::{RecordFile, setting},
};

impl<S: LogStore, C: Codec, T> Node<S, C, T> {
    /// The cluster-wide settings in a controller's file, this one's or another's.
    pub fn set_file(&mut self, id: ControllerId, settings: Configs) {
        if id == self.config.id || self.builds.contains_key(&id) {
            self.files.insert(id, settings);
        }
    }

    /// Records the file of the node that sends this heartbeat, before the heartbeat lets it serve. A broker whose file could not be
    /// recorded does not count as caught up, so it is not unfenced.
    pub(super) fn record_senders_file(
        &mut self,
        moment: &Moment,
        request: &mut Request,
        settings: Configs,
    ) -> Result<(), NodeError> {
        let image = self.driver.latest_state().image();
        let owner = match &*request {
            Request::Heartbeat(beat) if self.is_current(beat.broker, beat.epoch) => {
                FileOwner::Broker(beat.broker)
            }
            // The one that joined last counts: during a rollout two files would else take turns with each heartbeat.
            Request::CoordinatorBeat(beat)
                if image.coordinator(beat.id).is_none() && !beat.want_shutdown
                    || image.file(FileOwner::Coordinator(beat.kind)).is_none() =>
            {
                FileOwner::Coordinator(beat.kind)
            }
            _ => return Ok(()),
        };
        let file = RecordFile { owner, settings };
        self.record_file(moment, &file)?;
        let image = self.driver.latest_state().image();
        if let Request::Heartbeat(beat) = request
            && file.is_change(image)
        {
            beat.metadata_index = MetadataIndex::ZERO;
        }
        Ok(())
    }

    /// Records the controllers' files, and sets the timers by what all files say.
    pub(super) fn follow_settings(&mut self, moment: &Moment) -> Result<(), NodeError> {
        self.record_file(
            moment,
            &RecordFile { owner: FileOwner::Controller, settings: self.controllers_files() },
        )?;
        let (image, own) = (self.driver.latest_state().image(), &self.control);
        let timeout = setting(image, broker::BROKER_SESSION_TIMEOUT_MS);
        self.brokers.set_timeout(
            timeout.map_or(own.session_timeout, |ms| Duration::from_millis(ms.unsigned_abs().into())),
        );
        let balances =
            setting(image, broker::AUTO_LEADER_REBALANCE_ENABLE).unwrap_or(own.auto_leader_rebalance);
        let interval = setting(image, broker::LEADER_IMBALANCE_CHECK_INTERVAL_SECONDS)
            .map_or(own.leader_imbalance_check_interval, |seconds| {
                Duration::from_secs(seconds.unsigned_abs())
            });
        self.duties.balance_every(balances.then_some(interval), moment.monotonic);
        Ok(())
    }

    /// A setting that only some controllers have must not come and go with the leadership. So it goes only when every controller
    /// has been heard without it.
    fn controllers_files(&self) -> Configs {
        let image = self.driver.latest_state().image();
        let others = image
            .controllers()
            .map(|known| self.files.get(&known.id).or_else(|| image.file(FileOwner::Controller)));
        let mut all = Configs::new();
        for (name, value) in self.files.get(&self.config.id).into_iter().chain(others.flatten()).flatten() {
            all.entry(name.clone()).or_insert_with(|| value.clone());
        }
        all
    }

    fn record_file(&mut self, moment: &Moment, file: &RecordFile) -> Result<(), NodeError> {
        let image = self.driver.latest_state().image();
        if self.driver.phase() != Phase::Active || !file.is_change(image) {
            return Ok(());
        }
        for name in image
            .file(file.owner)
            .into_iter()
            .flat_map(Configs::keys)
            .filter(|name| !file.settings.contains_key(*name))
        {
            tracing::warn!(
                "{name} is no longer in the file of {}: another file's value or the default takes effect",
                file.owner
            );
        }
        self.decide(moment, Request::RecordFile(file.clone()), Token::Own)
    }
}
