//! The settings in nodes' files on their way into the metadata, and those of them that a leader's timers follow.

use std::time::Duration;

use semel_metadata::{
    Configs,
    config::{FileOwner, broker},
};
use semel_rsm::Phase;

use super::{Codec, Moment, Node, NodeError, Token};
use crate::{
    log_store::LogStore,
    machine::Request,
    ops::file_settings::{RecordFile, setting},
};

impl<S: LogStore, C: Codec, T> Node<S, C, T> {
    /// The cluster-wide settings in this controller's file. They count while it leads, and come before those of other files.
    pub fn set_file(&mut self, settings: Configs) {
        self.file = settings;
    }

    /// Records the file of the node that sends this heartbeat, before the heartbeat lets it serve.
    pub(super) fn record_senders_file(
        &mut self,
        moment: &Moment,
        request: &Request,
        settings: Configs,
    ) -> Result<(), NodeError> {
        let image = self.driver.latest_state().image();
        let owner = match request {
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
        self.record_file(moment, RecordFile { owner, settings })
    }

    /// Records the own file, and sets the timers by what all files say.
    pub(super) fn follow_settings(&mut self, moment: &Moment) -> Result<(), NodeError> {
        self.record_file(moment, RecordFile { owner: FileOwner::Controller, settings: self.file.clone() })?;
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

    fn record_file(&mut self, moment: &Moment, file: RecordFile) -> Result<(), NodeError> {
        if self.driver.phase() == Phase::Active && file.is_change(self.driver.latest_state().image()) {
            self.decide(moment, Request::RecordFile(file), Token::Own)?;
        }
        Ok(())
    }
}
