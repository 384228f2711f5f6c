//! One connection: a loop over reading, asking the backend, collecting answers in order, and sending.

mod begin;
mod closed;
mod quotas;
mod stall;

use std::{
    collections::VecDeque,
    future::Future as _,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use semel_kafka_wire::{ApiKey, Frame, encode_response};
use semel_model::ANONYMOUS;
use semel_runtime::{
    budget::{Acquire, Permit, Principal, Seat},
    off_worker_if,
    shutdown::Watcher,
};
use semel_tls::Socket;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::{Instant, Sleep},
};
use tokio_util::{io::poll_read_buf, sync::CancellationToken};
use tracing::Span;

pub(crate) use self::closed::Closed;
use self::{
    begin::{Incoming, Wait},
    stall::Stall,
};
use crate::{
    backend::{Answer, Backend, Client, ClientSoftware, ConnectionInfo, Later, Reply},
    gate::{Gate, Output},
    gateway::Shared,
    inbound::{self, Inbound},
    mute::Mute,
    outbound::{Outbound, Sent},
    pool::Share,
};

/// How much one poll of a connection may do before others get their turn: rounds of the loop, time, and bytes sent.
const ROUNDS_MAX: usize = 64;
const TURN_MAX: Duration = Duration::from_millis(2);
const SEND_BYTES_MAX: usize = 4 << 20;
/// Bytes of an unfinished frame that count as a sign of life. A slow sender who lives on single bytes is idle.
const SIGN_OF_LIFE_BYTES: usize = 64 << 10;
/// How long a client may take to close after the server's orderly end.
const LINGER: Duration = Duration::from_millis(500);
/// What a client gets before it has proved who it is: so many frames, and so much time.
const STRANGER_REQUESTS: u64 = 8;
const STRANGER_TIME: Duration = Duration::from_secs(30);

/// A request between its frame and its answer.
struct Slot<R> {
    state: State<R>,
    key: ApiKey,
    version: i16,
    correlation_id: i32,
    /// Of the request in memory.
    bytes: usize,
    /// The room of a request with many entries.
    entries: Option<Permit>,
    /// The room of a JoinGroup or SyncGroup, in place of `bytes`.
    _rebalance: Option<Permit>,
    /// Known once the answer has had to wait for those before it.
    response_bytes: Option<usize>,
    received: Instant,
    span: Span,
}

enum State<R> {
    Later(Later<R>),
    /// Not polled, and so not begun, before everything in front of it is done.
    InTurn(Later<R>),
    /// Not polled, and so not begun, before each `InTurn` in front of it is done.
    InOrder(Later<R>),
    /// The answer, unless the news come while it is the last.
    Held(Answer<R>, Later<R>),
    Ready(Answer<R>),
    /// Encoded already: the one answer that is not in its request's version.
    Frame(Frame),
    /// A step of SASL whose answer the gate still owes. Nothing is begun behind it.
    AtGate,
    /// A bare SASL token.
    Token(Bytes),
    Silent,
    Close(String),
}

impl<R> State<R> {
    fn is_pending(&self) -> bool {
        matches!(self, Self::Later(_) | Self::InTurn(_) | Self::InOrder(_) | Self::Held(..) | Self::AtGate)
    }
}

impl<R> From<Reply<R>> for State<R> {
    fn from(reply: Reply<R>) -> Self {
        match reply {
            Reply::Now(answer) => Self::Ready(answer),
            Reply::Later(later) => Self::Later(later),
            Reply::InTurn(later) => Self::InTurn(later),
            Reply::InOrder(later) => Self::InOrder(later),
            Reply::Held { answer, news } => Self::Held(answer, news),
            Reply::Silent => Self::Silent,
            Reply::Close { reason } => Self::Close(reason),
        }
    }
}

pub(crate) struct Connection<B: Backend> {
    shared: Arc<Shared<B>>,
    info: Arc<ConnectionInfo>,
    software: Option<Arc<ClientSoftware>>,
    client: Client,
    /// No request is begun while the client is over its quota.
    muted: Option<Mute>,
    /// By [`Traffic`](crate::Traffic): whether it has had such a request.
    has_used: [bool; 3],
    /// Since when its fetches get no records because of a quota.
    withheld_since: Option<Instant>,
    parked: Option<(Incoming, Wait)>,
    seat: Seat,
    /// See [`Backend::poll_thread`].
    thread_wait: Option<Acquire>,
    has_thread_permit: bool,
    /// The thread's time that no quota was charged with yet.
    busy: Duration,
    stream: Socket,
    gate: Gate,
    inbound: Inbound,
    /// Requests without a sent answer, in the order they came.
    slots: VecDeque<Slot<B::Range>>,
    outbound: Outbound<B::Range>,
    /// Of the bytes in `slots` and of the unfinished frame.
    share: Share,
    slot_bytes: usize,
    /// How many have come.
    requests: u64,
    buffer_charge: usize,
    has_spoken: bool,
    end_of_stream: bool,
    stopping: bool,
    /// Set once no further answer may leave; what is queued still does.
    closing: Option<Closed>,
    stop: Watcher,
    cut: Watcher,
    idle: Pin<Box<Sleep>>,
    last_active: Instant,
    bytes_since_active: usize,
    stall: Stall,
}

impl<B: Backend> Connection<B> {
    pub(crate) fn new(
        shared: Arc<Shared<B>>,
        stream: Socket,
        gate: Gate,
        seat: Seat,
        info: Arc<ConnectionInfo>,
        stop: CancellationToken,
        cut: CancellationToken,
    ) -> Self {
        let now = Instant::now();
        let frame_bytes_max = gate.frame_bytes_max().unwrap_or(shared.config.frame_bytes_max);
        let mut patience = shared.config.idle_max;
        if gate.awaits_first_login() {
            patience = patience.min(STRANGER_TIME);
        }
        Self {
            gate,
            info,
            software: None,
            client: Client { user: ANONYMOUS.into(), id: "".into() },
            muted: None,
            has_used: [false; 3],
            withheld_since: None,
            parked: None,
            seat,
            thread_wait: None,
            has_thread_permit: false,
            busy: Duration::ZERO,
            stream,
            inbound: Inbound::new(frame_bytes_max),
            slots: VecDeque::new(),
            outbound: Outbound::new(),
            share: Share::new(shared.pool.clone(), &Principal::Unauthenticated),
            slot_bytes: 0,
            requests: 0,
            buffer_charge: 0,
            has_spoken: false,
            end_of_stream: false,
            stopping: false,
            closing: None,
            stop: Watcher::new(stop),
            cut: Watcher::new(cut),
            idle: Box::pin(tokio::time::sleep_until(now + patience)),
            last_active: now,
            bytes_since_active: 0,
            stall: Stall::default(),
            shared,
        }
    }

    /// Does what can be done now; ready when the connection is over.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Closed> {
        if self.cut.poll(cx) {
            self.thread_wait = None;
            return Poll::Ready(Closed::Cut);
        }
        // Nothing reaches a disk before the login.
        self.has_thread_permit = !self.gate.awaits_first_login();
        let _permit = if self.has_thread_permit {
            let user = self.gate.user().unwrap_or(&self.client.user);
            Some(ready!(B::poll_thread(user, &mut self.thread_wait, cx)))
        } else {
            None
        };
        let is_long = self.slots.iter().any(|slot| slot.entries.is_some());
        match off_worker_if(is_long, || self.turn(cx)) {
            Ok(()) => Poll::Pending,
            Err(closed) => Poll::Ready(closed),
        }
    }

    fn turn(&mut self, cx: &mut Context<'_>) -> Result<(), Closed> {
        self.stopping = self.stopping || self.stop.poll(cx);
        let (mut sent, end) = (Sent::default(), Instant::now() + TURN_MAX);
        for _ in 0..ROUNDS_MAX {
            if self.poll_parked(cx)? {
                break;
            }
            // What has waited goes first: nothing more is read, nor the end of the stream, before that is done.
            let has_rested = self.poll_mute(cx);
            let has_stepped = self.poll_gate(cx);
            self.gate.poll_review(cx).map_err(Closed::Unauthenticated)?;
            let mut moved = (has_rested || has_stepped) && self.dispatch(end)?;
            moved |= has_stepped;
            moved |= self.read(cx)?;
            moved |= self.dispatch(end)?;
            self.poll_slots(cx);
            moved |= self.collect()?;
            self.share.return_pass(self.slot_bytes == 0 && self.parked.is_none());
            moved |= self.send(cx, &mut sent)?;
            self.hold_responses()?;
            if !moved {
                self.inbound.rest();
                self.settle_buffer();
                return self.rest(cx);
            }
            if sent.bytes >= SEND_BYTES_MAX || Instant::now() >= end {
                break;
            }
        }
        // More to do, but others first.
        cx.waker().wake_by_ref();
        Ok(())
    }

    /// Reads once, if there is room for another request.
    fn read(&mut self, cx: &mut Context<'_>) -> Result<bool, Closed> {
        if self.end_of_stream
            || self.stopping
            || self.closing.is_some()
            || !self.has_room()
            || self.inbound.has_frame()
        {
            self.share.stop_waiting();
            return Ok(false);
        }
        // An idle connection gets no buffer before there is something to read.
        match self.stream.poll_read_ready(cx) {
            Poll::Pending => return Ok(false),
            Poll::Ready(result) => result.map_err(Closed::Io)?,
        }
        if !self.make_buffer(cx) {
            return Ok(false);
        }
        let buffer = self.inbound.buffer();
        let room = buffer.capacity() - buffer.len();
        let count = match poll_read_buf(Pin::new(&mut self.stream), cx, buffer) {
            Poll::Pending => return Ok(false),
            Poll::Ready(result) => result.map_err(Closed::Io)?,
        };
        if count == 0 {
            self.end_of_stream = true;
            return Ok(true);
        }
        self.inbound.after_read(count, room);
        if !std::mem::replace(&mut self.has_spoken, true) {
            // The TLS handshake is done by now, and the first request's memory is its user's.
            self.gate.certify(|| self.stream.peer_subject()).map_err(Closed::Unauthenticated)?;
            self.follow_gate();
        }
        self.stall.received();
        self.bytes_since_active += count;
        if self.bytes_since_active >= SIGN_OF_LIFE_BYTES {
            self.active(Instant::now());
        }
        Ok(true)
    }

    /// Makes room for a read, within the bound of all connections. False: not now.
    fn make_buffer(&mut self, cx: &mut Context<'_>) -> bool {
        let needed = self.inbound.needed();
        let more = needed.map_or(0, inbound::charge).saturating_sub(self.buffer_charge);
        // A buffer that is paid for is filled, whatever the others do.
        let paid = more == 0 && self.buffer_charge > 0;
        if !paid && !self.share.ask(more, self.inbound.progress(), cx) {
            return false;
        }
        self.buffer_charge += more;
        if let Some(capacity) = needed {
            self.inbound.grow_in(&self.shared.pool.buffers, capacity);
        }
        true
    }

    /// Hands whole frames to the backend.
    fn dispatch(&mut self, end: Instant) -> Result<bool, Closed> {
        let mut moved = false;
        while !self.stopping && self.closing.is_none() && self.has_room() {
            // What follows a login is left to the next poll, which is charged to the user.
            if !self.has_thread_permit && !self.gate.awaits_first_login() {
                return Ok(true);
            }
            let now = Instant::now();
            if moved && now >= end {
                break;
            }
            let frame = match self.inbound.next_frame() {
                Ok(None) => break,
                Ok(Some(frame)) => frame,
                Err(bad) => {
                    self.close(bad.into())?;
                    break;
                }
            };
            moved = true;
            self.active(now);
            self.stall.requested_at = Some(now);
            self.share.finish_frame();
            self.settle_buffer();
            if let Err(closed) = self.begin(frame, now) {
                self.close(closed)?;
            }
        }
        Ok(moved)
    }

    fn push(&mut self, slot: Slot<B::Range>) {
        self.share.take(slot.bytes);
        self.slot_bytes += slot.bytes;
        self.shared.metrics.in_flight.inc();
        self.slots.push_back(slot);
    }

    /// Finishes a step of SASL, if the gate has its answer now.
    fn poll_gate(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(output) = self.gate.poll(cx) else { return false };
        // It is the last, unless the connection has dropped its slots to close.
        if let Some(slot) = self.slots.back_mut() {
            slot.state = match output {
                Output::Response(response) => State::Ready(Answer::new(*response)),
                Output::Token(token) => State::Token(token),
                Output::Nothing => State::Silent,
            };
        }
        self.follow_gate();
        true
    }

    /// Takes over what the gate has decided: the user, the next frame's bounds, the end.
    fn follow_gate(&mut self) {
        if let Some(user) = self.gate.user() {
            self.client.user = user.clone();
            if *self.share.principal() == Principal::Unauthenticated {
                let principal = Principal::User(user.clone());
                self.seat.log_in(&principal);
                self.share.belong_to(&principal);
            }
        }
        self.inbound.allow(self.gate.frame_bytes_max().unwrap_or(self.shared.config.frame_bytes_max));
        self.inbound.expect_tokens(self.gate.expects_token());
        if let Some(why) = self.gate.why_shut() {
            self.closing.get_or_insert_with(|| Closed::Unauthenticated(why.to_owned()));
        }
    }

    /// Polls what waits. All of it: there are few, and a poll without news costs less than a waker for each.
    fn poll_slots(&mut self, cx: &mut Context<'_>) {
        let (mut all_done, mut turns_done, mut began) = (true, true, None);
        let may_hold = (!self.stopping && self.closing.is_none()).then(|| self.slots.len().wrapping_sub(1));
        for (at, slot) in self.slots.iter_mut().enumerate() {
            loop {
                let later = match &mut slot.state {
                    State::Later(later) => later,
                    State::Held(_, news) if may_hold == Some(at) => news,
                    State::Held(..) => {
                        if let State::Held(answer, _) = std::mem::replace(&mut slot.state, State::Silent) {
                            slot.state = State::Ready(answer);
                        }
                        break;
                    }
                    State::InTurn(later) if all_done => later,
                    State::InOrder(later) if turns_done => later,
                    State::InTurn(_) | State::InOrder(_) => break,
                    State::Ready(_)
                    | State::Frame(_)
                    | State::AtGate
                    | State::Token(_)
                    | State::Silent
                    | State::Close(_) => break,
                };
                began.get_or_insert_with(Instant::now);
                let _entered = slot.span.enter();
                match later.as_mut().poll(cx) {
                    Poll::Pending => break,
                    Poll::Ready(reply) => slot.state = reply.into(),
                }
            }
            // What comes behind the end of the connection is never begun.
            let is_end = matches!(slot.state, State::Close(_));
            all_done &= !slot.state.is_pending() && !is_end;
            turns_done &= !matches!(slot.state, State::InTurn(_)) && !is_end;
        }
        self.busy += began.map_or(Duration::ZERO, |began| began.elapsed());
    }

    /// Moves finished answers to the sending side, in order.
    fn collect(&mut self) -> Result<bool, Closed> {
        let mut moved = false;
        let mut now = None;
        while self.slots.front().is_some_and(|slot| !slot.state.is_pending())
            && let Some(slot) = self.slots.pop_front()
        {
            moved = true;
            let now = *now.get_or_insert_with(Instant::now);
            self.shared.metrics.in_flight.dec();
            self.share.give(slot.bytes);
            self.slot_bytes -= slot.bytes;
            let Slot { mut state, key, version, correlation_id, received, .. } = slot;
            self.throttle(key, &mut state, now);
            let metrics = self.shared.metrics.api(key);
            let (frame, ranges) = match state {
                State::Ready(answer) => {
                    if let Some(error) = answer.response.first_error() {
                        self.shared.metrics.error(key, error);
                    }
                    let began = Instant::now();
                    let frame = encode_response(correlation_id, version, &answer.response)
                        .map_err(|cause| Closed::Encode { key, version, cause })?;
                    // Charged with the next request: this answer already says how long to rest.
                    self.busy += began.elapsed();
                    (Some(frame), answer.ranges)
                }
                State::Frame(frame) => (Some(frame), Vec::new()),
                State::Token(token) => {
                    self.outbound.push_token(&token);
                    (None, Vec::new())
                }
                State::Silent
                | State::Later(_)
                | State::InTurn(_)
                | State::InOrder(_)
                | State::Held(..)
                | State::AtGate => (None, Vec::new()),
                State::Close(reason) => {
                    // Whatever comes behind it has no one to be told to.
                    self.drop_slots();
                    self.close(Closed::Refused(reason))?;
                    break;
                }
            };
            metrics.seconds.observe((now - received).as_secs_f64());
            if let Some(frame) = frame {
                metrics.response_bytes.inc_by(frame.wire_len() as u64);
                self.outbound.push(frame, ranges).map_err(|cause| Closed::BadAnswer { key, cause })?;
            }
        }
        Ok(moved)
    }

    /// Counts the answers that cannot leave yet. They exist already, so only closing the connection sheds them.
    fn hold_responses(&mut self) -> Result<(), Closed> {
        /// How much larger an answer is than its encoding, about.
        const IN_MEMORY: usize = 4;
        let waiting = self.slots.iter_mut().map(|slot| match &slot.state {
            // Theirs count with the entries of their requests.
            State::Ready(answer)
                if !matches!(slot.key, ApiKey::Produce | ApiKey::Fetch | ApiKey::ShareFetch) =>
            {
                let measure =
                    || encode_response(0, slot.version, &answer.response).map_or(0, |frame| frame.wire_len());
                IN_MEMORY * *slot.response_bytes.get_or_insert_with(measure)
            }
            _ => 0,
        });
        if self.share.hold_responses(waiting.sum::<usize>() + self.outbound.memory()) {
            return Ok(());
        }
        Err(Closed::Refused(format!("user {:?} leaves too many responses unread", self.client.user)))
    }

    fn send(&mut self, cx: &mut Context<'_>, sent: &mut Sent) -> Result<bool, Closed> {
        if self.outbound.is_empty() {
            return Ok(false);
        }
        let (before, frames) = (*sent, self.outbound.frames());
        self.outbound.is_short_of_memory = self.share.are_responses_scarce();
        let result = self.outbound.poll_send(&mut self.stream, cx, SEND_BYTES_MAX, sent);
        let (bytes, by_sendfile) = (sent.bytes - before.bytes, sent.sendfile - before.sendfile);
        if bytes > 0 {
            self.shared.metrics.sent_bytes.inc_by(bytes as u64);
            self.shared.metrics.sendfile_bytes.inc_by(by_sendfile as u64);
            self.active(Instant::now());
        }
        if let Poll::Ready(result) = result {
            result.map_err(Closed::Io)?;
        }
        Ok(bytes > 0 || self.outbound.frames() < frames)
    }

    /// Says that no more will be sent, and reads what the client still sends until it has seen that: closing a socket
    /// with unread bytes resets it, and the reset can overtake the answers before it.
    pub(crate) async fn linger(&mut self) {
        let farewell = async {
            self.stream.shutdown().await?;
            let mut scratch = [0; 4096];
            while self.stream.read(&mut scratch).await? > 0 {}
            io::Result::Ok(())
        };
        // A client that does neither reads nor closes has had its time.
        let _ = tokio::time::timeout(LINGER, farewell).await;
    }

    /// Nothing moved: either the connection is over, or it waits.
    fn rest(&mut self, cx: &mut Context<'_>) -> Result<(), Closed> {
        let sent_all = self.outbound.is_empty();
        if sent_all && self.slots.is_empty() {
            if let Some(closed) = self.closing.take() {
                return Err(closed);
            }
            if self.stopping {
                return Err(Closed::Stopped);
            }
        }
        if sent_all
            && self.end_of_stream
            && self.muted.is_none()
            && self.parked.is_none()
            && !self
                .slots
                .iter()
                .any(|slot| slot.state.is_pending() && self.shared.backend.outlives_its_client(slot.key))
        {
            // Nobody reads what would still come.
            return Err(self.closing.take().unwrap_or(Closed::ByClient));
        }
        self.check_stall(cx)?;
        while self.idle.as_mut().poll(cx).is_ready() {
            if self.gate.awaits_first_login() {
                return Err(Closed::Unauthenticated("the login timed out".to_owned()));
            }
            let now = Instant::now();
            // Waiting for us is not idling: for an answer, or for a turn to be read.
            if (!self.slots.is_empty() && sent_all)
                || self.share.is_waiting()
                || self.muted.is_some()
                || self.parked.is_some()
            {
                self.last_active = now;
            }
            let deadline = self.last_active + self.shared.config.idle_max;
            if deadline <= now {
                return Err(Closed::Idle);
            }
            self.idle.as_mut().reset(deadline);
        }
        Ok(())
    }

    /// Ends the connection, at once or when the answers before this are sent.
    fn close(&mut self, closed: Closed) -> Result<(), Closed> {
        if self.slots.is_empty() && self.outbound.is_empty() {
            return Err(closed);
        }
        self.closing.get_or_insert(closed);
        Ok(())
    }

    fn drop_slots(&mut self) {
        for slot in self.slots.drain(..) {
            self.shared.metrics.in_flight.dec();
            self.share.give(slot.bytes);
        }
        self.slot_bytes = 0;
    }

    fn has_room(&self) -> bool {
        let config = &self.shared.config;
        self.muted.is_none()
            && self.parked.is_none()
            && !self.gate.is_pending()
            && self.slots.len() + self.outbound.frames() < config.requests_per_connection_max
            && self.slot_bytes < config.request_bytes_per_connection_max
            && self.outbound.memory() < config.answer_bytes_per_connection_max
    }

    /// Gives back what a buffer that is gone was charged.
    fn settle_buffer(&mut self) {
        let actual = self.inbound.charge();
        if actual < self.buffer_charge {
            self.share.give(self.buffer_charge - actual);
            self.buffer_charge = actual;
        }
    }

    fn active(&mut self, now: Instant) {
        self.last_active = now;
        self.bytes_since_active = 0;
        self.stall.progressed();
    }
}

impl<B: Backend> Drop for Connection<B> {
    fn drop(&mut self) {
        self.drop_slots();
    }
}
