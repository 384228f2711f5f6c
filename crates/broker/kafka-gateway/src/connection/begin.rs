//! From a frame to a request that is under way.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use semel_kafka_wire::{
    ApiKey, Reader, Request, RequestHeader, decode_frame, encode_unsupported_api_versions,
};
use semel_runtime::budget::{Permit, request_entries_max};
use tokio::time::Instant;
use tracing::Span;

use super::{Closed, Connection, STRANGER_REQUESTS, Slot, State};
use crate::{
    api_versions,
    backend::{Answer, Backend, RequestContext, Traffic},
    responses,
};

/// A request with more entries waits for its principal's share of them, and keeps no network thread.
const LARGE_ENTRIES: usize = 8192;
/// What an entry of a smaller one counts, decoded and with its result.
const ENTRY_BYTES: usize = 256;
/// A connection's only request may wait for a rebalance without room, up to this size.
const FREE_REBALANCE_BYTES: usize = 4 << 10;

/// How long a fetch waits for records while its memory may be wanted. It is what most clients ask for.
const SHORT_WAIT_MS: i32 = 500;

/// Gives the room for entries, if it was for that.
pub(super) type Wait = Pin<Box<dyn Future<Output = Option<Permit>> + Send>>;

/// A request whose header is read. It is not decoded while it waits, and nothing is begun behind it.
pub(super) struct Incoming {
    header: RequestHeader,
    body: Reader,
    frame_bytes: usize,
    /// Whether it waits for its client's quota.
    pub(super) is_throttled: bool,
}

impl<B: Backend> Connection<B> {
    pub(super) fn begin(&mut self, frame: Bytes, now: Instant) -> Result<(), Closed> {
        let frame_bytes = frame.len();
        self.requests += 1;
        if self.gate.expects_token() {
            self.gate.authenticate(&frame);
            let (state, key, span) = (State::AtGate, ApiKey::SaslAuthenticate, Span::none());
            self.push(Slot {
                state,
                key,
                version: 0,
                correlation_id: 0,
                bytes: frame_bytes,
                received: now,
                span,
                entries: None,
                _rebalance: None,
                response_bytes: None,
            });
            return Ok(());
        }
        let (header, body) =
            decode_frame(frame).map_err(|cause| Closed::Malformed { what: "request header", cause })?;
        let key = header.key;
        self.gate.admit(key, now).map_err(Closed::Unauthenticated)?;
        if self.gate.awaits_first_login() && self.requests > STRANGER_REQUESTS {
            return Err(Closed::Unauthenticated(
                "too many requests arrived before SASL authentication completed".to_owned(),
            ));
        }
        if let Some(id) = header.client_id.as_deref().filter(|id| **id != *self.client.id) {
            self.client.id = id.into();
        }
        let metrics = self.shared.metrics.api(key);
        metrics.requests.inc();
        metrics.request_bytes.inc_by(frame_bytes as u64);
        let incoming = Incoming {
            header,
            body: body.with_entries_max(request_entries_max()),
            frame_bytes,
            is_throttled: false,
        };
        match self.wait_for_debt(key) {
            Some(wait) => self.park(Incoming { is_throttled: true, ..incoming }, wait),
            None => self.call(incoming, None, now)?,
        }
        Ok(())
    }

    fn park(&mut self, incoming: Incoming, wait: Wait) {
        self.share.take(incoming.frame_bytes);
        self.parked = Some((incoming, wait));
    }

    /// Begins the request that has waited; whether it did.
    pub(super) fn poll_parked(&mut self, cx: &mut Context<'_>) -> Result<bool, Closed> {
        let Some((incoming, mut wait)) =
            self.parked.take().filter(|_| !self.stopping && self.closing.is_none())
        else {
            return Ok(false);
        };
        let Poll::Ready(room) = wait.as_mut().poll(cx) else {
            self.parked = Some((incoming, wait));
            return Ok(false);
        };
        self.share.give(incoming.frame_bytes);
        let called =
            semel_runtime::off_worker_if(room.is_some(), || self.call(incoming, room, Instant::now()));
        called.or_else(|closed| self.close(closed)).map(|()| true)
    }

    fn call(&mut self, incoming: Incoming, mut room: Option<Permit>, now: Instant) -> Result<(), Closed> {
        let (began, mut reader) = (Instant::now(), incoming.body.clone());
        let Incoming { header: RequestHeader { key, version, correlation_id, .. }, frame_bytes, .. } =
            incoming;
        let span = tracing::debug_span!(
            "kafka",
            otel.name = key.name(),
            otel.kind = "server",
            api = key.name(),
            version,
            correlation_id,
            connection = self.info.id,
        );
        let mut rebalance = None;
        let state = if self.shared.serves(key, version) {
            let mut request = Request::decode(key, version, &mut reader)
                .map_err(|cause| Closed::Malformed { what: key.name(), cause })?;
            if room.is_none() && reader.entries() > LARGE_ENTRIES {
                // It takes more while it is begun, so that few are at a time.
                let room = self.share.entries(reader.entries().max(request_entries_max() / 2));
                self.park(Incoming { is_throttled: false, ..incoming }, Box::pin(async { Some(room.await) }));
                return Ok(());
            }
            if key == ApiKey::Produce {
                // Now, since a client need not wait for the response.
                self.shared.backend.charge(&self.client, Traffic::Produced, frame_bytes as u64);
            }
            let wait_ms = match &mut request {
                Request::Fetch(fetch) => Some(&mut fetch.max_wait_ms),
                Request::ShareFetch(fetch) => Some(&mut fetch.max_wait_ms),
                _ => None,
            };
            if let Some(wait_ms) = wait_ms.filter(|wait_ms| **wait_ms > SHORT_WAIT_MS)
                && (room.is_some() || self.share.is_crowded())
            {
                *wait_ms = SHORT_WAIT_MS;
            }
            let waits_for_group = matches!(key, ApiKey::JoinGroup | ApiKey::SyncGroup);
            if waits_for_group {
                let bytes = frame_bytes + reader.entries() * ENTRY_BYTES;
                let is_free = bytes <= FREE_REBALANCE_BYTES && self.slots.is_empty();
                rebalance = self.share.rebalance(if is_free { 0 } else { bytes });
            }
            let _entered = span.enter();
            if waits_for_group && rebalance.is_none() {
                State::Ready(Answer::new(responses::rebalance_refused(&request, version)))
            } else if let Request::ApiVersions(request) = request {
                let node = self.shared.backend.node();
                let (response, software) = api_versions::answer(&request, version, &self.shared.apis, &node);
                if let Some(software) = software {
                    self.software = Some(Arc::new(software));
                }
                State::Ready(Answer::new(response))
            } else if let Request::SaslHandshake(request) = request {
                self.gate.handshake(&request.mechanism, version);
                State::AtGate
            } else if let Request::SaslAuthenticate(request) = request {
                self.gate.authenticate(&request.auth_bytes);
                State::AtGate
            } else {
                let context = RequestContext {
                    connection: self.info.clone(),
                    software: self.software.clone(),
                    client: self.client.clone(),
                    client_id: incoming.header.client_id,
                    key,
                    version,
                    correlation_id,
                    number: self.requests,
                    received: now,
                };
                self.shared.backend.call(&context, request).into()
            }
        } else if key == ApiKey::ApiVersions {
            let frame = encode_unsupported_api_versions(correlation_id).map_err(|cause| Closed::Encode {
                key,
                version,
                cause,
            })?;
            State::Frame(frame)
        } else {
            match responses::unsupported(key, version) {
                Some(response) => State::Ready(Answer::new(response)),
                None => return Err(Closed::NotServed { key, version }),
            }
        };
        self.busy += began.elapsed();
        room.iter_mut().for_each(|room| room.resize(reader.entries()));
        let entry_bytes = if room.is_none() { reader.entries() * ENTRY_BYTES } else { 0 };
        let bytes = if rebalance.is_some() { 0 } else { frame_bytes + entry_bytes };
        self.push(Slot {
            state,
            key,
            version,
            correlation_id,
            bytes,
            received: now,
            span,
            entries: room,
            _rebalance: rebalance,
            response_bytes: None,
        });
        Ok(())
    }
}
