//! A connection's part in its client's quotas (KIP-219).

use std::{task::Context, time::Duration};

use bytes::Bytes;
use semel_kafka_wire::{ApiKey, Records, Response};
use semel_runtime::budget::rest;
use tokio::time::Instant;

use super::{Connection, State, begin::Wait};
use crate::{
    backend::{Answer, Backend, FileRange, Traffic},
    mute::Mute,
    responses,
};

/// A new connection is served at once if its client owes no more than this.
const DEBT_TOLERATED: Duration = Duration::from_secs(1);
/// The longest rest that a client is told, and so a debt that resting does not pay.
const REST_MAX: Duration = Duration::from_secs(600);

impl<B: Backend> Connection<B> {
    /// A rest follows a response, and a client that reconnects would skip it. So a connection's first request of a kind waits for what
    /// the client owes.
    pub(super) fn wait_for_debt(&mut self, key: ApiKey) -> Option<Wait> {
        let traffic = match key {
            ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate => return None,
            ApiKey::Produce => Traffic::Produced,
            ApiKey::ShareFetch => Traffic::Fetched,
            _ => Traffic::RequestTime,
        };
        let is_first = !std::mem::replace(&mut self.has_used[traffic as usize], true);
        let tolerated = if is_first { DEBT_TOLERATED } else { REST_MAX };
        if self.shared.backend.charge(&self.client, traffic, 0) < tolerated {
            return None;
        }
        let (backend, client) = (self.shared.backend.clone(), self.client.clone());
        Some(Box::pin(async move {
            rest(move || backend.charge(&client, traffic, 0)).await;
            None
        }))
    }

    /// Takes the records out of a Fetch response if its client is over its quota, as Kafka does; how long it is to rest then.
    fn withhold(&mut self, state: &mut State<B::Range>, now: Instant) -> Duration {
        let State::Ready(Answer { response: Response::Fetch(response), ranges }) = state else {
            return Duration::ZERO;
        };
        let (owed, since) = (
            self.shared.backend.charge(&self.client, Traffic::Fetched, 0),
            self.withheld_since.take().unwrap_or(now),
        );
        // After a long wait it is served all the same: the client's other connections must not starve this one.
        if ranges.is_empty() || owed <= (now - since) / 4 && owed < REST_MAX {
            return Duration::ZERO;
        }
        self.withheld_since = Some(since);
        ranges.clear();
        for partition in response.responses.iter_mut().flat_map(|topic| &mut topic.partitions) {
            partition.records = Records::Bytes(Bytes::new());
            partition.aborted_transactions.iter_mut().for_each(Vec::clear);
        }
        owed
    }

    /// Whether a rest has just ended.
    pub(super) fn poll_mute(&mut self, cx: &mut Context<'_>) -> bool {
        let owed = || {
            let kinds = [Traffic::Produced, Traffic::Fetched, Traffic::RequestTime];
            kinds
                .map(|traffic| self.shared.backend.charge(&self.client, traffic, 0))
                .into_iter()
                .max()
                .unwrap_or_default()
        };
        self.muted.take_if(|mute| mute.poll(cx, owed).is_ready()).is_some()
    }

    /// Counts a request that is done against its client's quota. One that is over it is told so in the answer, and rests.
    pub(super) fn throttle(&mut self, key: ApiKey, state: &mut State<B::Range>, now: Instant) {
        // Whose quota counts is not settled before a login, and a rest must not delay its renewal.
        if self.gate.awaits_first_login() || matches!(key, ApiKey::SaslHandshake | ApiKey::SaslAuthenticate) {
            return;
        }
        let withheld_for = self.withhold(state, now);
        let charge = |traffic, amount| self.shared.backend.charge(&self.client, traffic, amount);
        let for_bytes = match (key, &*state) {
            (ApiKey::Produce, _) => charge(Traffic::Produced, 0),
            (_, State::Ready(answer)) if !answer.ranges.is_empty() => {
                charge(Traffic::Fetched, answer.ranges.iter().map(FileRange::len).sum())
            }
            _ => withheld_for,
        };
        let nanos = u64::try_from(std::mem::take(&mut self.busy).as_nanos()).unwrap_or(u64::MAX);
        let pause = for_bytes.max(charge(Traffic::RequestTime, nanos));
        if !pause.is_zero() {
            if self.muted.as_ref().is_none_or(|mute| mute.end() < now + pause) {
                self.muted = Some(Mute::new(now, pause));
            }
            if let State::Ready(answer) = state {
                responses::throttled(&mut answer.response, pause);
            }
        }
    }
}
