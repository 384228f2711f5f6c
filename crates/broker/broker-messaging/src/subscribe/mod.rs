//! Subscribe and Process: one loop for each stream, which owns its [`Mode`] and waits for all that can happen to it.
//!
//! ```text
//!  leaders ──▶ Readers ──▶ Mode ◀──▶ caller
//!                           ▲ │
//!     heartbeats (Member) ──┘ └─ commits ──▶ coordinators, and the leaders of outputs
//! ```
//!
//! If the cluster fails a commit, the stream ends, and the next one goes on from the group's offsets. So a caller has one thing to do
//! after any failure.

mod cumulative;
pub(crate) mod fetcher;
mod member;
mod mode;
mod process;
mod reader;
mod readers;
mod subscription;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{
    FutureExt as _, TryStreamExt as _,
    future::{BoxFuture, OptionFuture},
    stream::BoxStream,
};
use semel_broker_grpc::stopping;
use semel_messaging::assignment::Assignment;
use semel_model::{Offset, TopicPartition};
use semel_node::transport::grpc::Keepalive;
use semel_proto::v1::{self, Error, ErrorCode};
use tokio::{
    sync::mpsc,
    time::{Instant, MissedTickBehavior, interval, sleep, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

pub(crate) use self::{cumulative::Cumulative, mode::Mode, process::Process};
use self::{
    member::{HeartbeatResult, Member, REQUEST_TIMEOUT},
    mode::{Commit, CommitError, Notices},
    readers::Readers,
};
use crate::{
    admission::Memory,
    call::Call,
    error::{Failed, invalid},
    orphans::evict_orphaned_members,
};

/// Bytes of records in one response, unless a single one has more: well within the 4 MiB that gRPC clients take by default.
const RESPONSE_BYTES: usize = 1 << 20;
/// How long after the start of one commit the next may be put off. A commit costs about as much CPU as fetching 1 MiB.
const COMMIT_INTERVAL: Duration = Duration::from_millis(25);
/// How often a stream looks at its timeouts and its memory.
const TICK: Duration = Duration::from_millis(250);
/// How long an ending stream tries to leave its group; after that its session runs out.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long each step of an ending stream may take once the broker stops.
const STOP_GRACE: Duration = Duration::from_secs(1);
/// How long a stream waits for its subscription before it sends an empty response.
const HEADER_FLUSH_DELAY: Duration = Duration::from_millis(500);
/// How long pings stay suspended after a tick that finds unacknowledged records. It allows for late ticks.
const PING_SUSPENSION: Duration = Duration::from_secs(2);
/// How long a slow caller has to read up to the status of a stream that has ended, before pings resume.
const STATUS_GRACE: Duration = Duration::from_secs(30);
/// How long after the end of its requests a call may still turn out to be cancelled.
const CANCEL_GRACE: Duration = Duration::from_millis(200);
/// The message with which the transport ends a stream whose login has expired or was revoked.
const LOGIN_ENDED: &str = "the login is no longer valid";

/// A stream's two directions.
pub(crate) struct Connection<M: Mode> {
    pub(crate) requests: BoxStream<'static, Result<(M::Request, Memory), Status>>,
    pub(crate) responses: mpsc::Sender<Result<M::Response, Status>>,
    pub(crate) keepalive: Keepalive,
    pub(crate) deadline: Option<Instant>,
    /// Cancelled when the broker stops.
    pub(crate) stopping: CancellationToken,
}

/// Why a stream ends.
pub(crate) enum End {
    /// The caller has closed its sending side, or has cancelled the call.
    Closed,
    /// It cannot go on, but what was acknowledged is still committed.
    Interrupted(Status),
    /// The same, and the caller is the cause: it has crashed, timed out, or sent a bad request.
    Abandoned(Status),
    /// The member can commit nothing more.
    Failed(Status),
}

impl End {
    /// Of a stream whose next request cannot be read.
    fn of_broken(status: Status) -> Self {
        if status.message() == LOGIN_ENDED { Self::Interrupted(status) } else { Self::Abandoned(status) }
    }
}

/// Serves a stream to its end, and returns its last responses.
pub(crate) async fn subscribe<M: Mode>(
    call: Call,
    mut connection: Connection<M>,
) -> Vec<Result<M::Response, Status>> {
    let (last, result) = match open(call, &mut connection).await {
        Ok((mode, member)) => Box::pin(Session::new(mode, member, connection).serve()).await,
        Err(status) => (M::Response::default(), Err(status)),
    };
    (last != M::Response::default()).then_some(Ok(last)).into_iter().chain(result.err().map(Err)).collect()
}

async fn open<M: Mode>(call: Call, connection: &mut Connection<M>) -> Result<(M, Arc<Member>), Status> {
    // It may be this broker that has held it up, for want of memory.
    let late = |_| {
        let why = format!("the subscription did not arrive within {REQUEST_TIMEOUT:?}");
        status(Error::new(ErrorCode::RequestTimedOut, why))
    };
    let first = async {
        if let Ok(first) = timeout(HEADER_FLUSH_DELAY, connection.requests.try_next()).await {
            return first;
        }
        // The caller may be waiting for the response's headers, which nginx 1.22 forwards only together with data.
        let _ = connection.responses.try_send(Ok(M::Response::default()));
        connection.requests.try_next().await
    };
    let first = tokio::select! {
        first = timeout(REQUEST_TIMEOUT, first) => first.map_err(late)??,
        () = connection.stopping.cancelled() => return Err(stopping().into()),
    };
    let (first, _memory) = first.ok_or_else(|| status(no_subscription()))?;
    M::open(call, first).await.map_err(status)
}

fn no_subscription() -> Error {
    invalid("a stream must begin with its subscription")
}

/// Subscribing again is always safe.
fn status(error: Error) -> Status {
    match error.error_code() {
        // The request is right, and the group's offset must be mended.
        ErrorCode::OffsetOutOfRange => error.into_status_with(Code::FailedPrecondition),
        _ => Failed { error, is_repeatable: true, is_late: false }.into(),
    }
}

/// A stream that has its subscription.
struct Session<M: Mode> {
    member: Arc<Member>,
    connection: Connection<M>,
    mode: M,
    partitions: Assignment,
    readers: Readers,
    commit: Option<Commit>,
    /// The last committed record of each partition, until the caller is told.
    unconfirmed: BTreeMap<TopicPartition, Offset>,
    /// The one under way. No partition is added meanwhile, as it tells the coordinator which ones are free.
    heartbeat: Option<BoxFuture<'static, Result<HeartbeatResult, Error>>>,
    next_heartbeat: Instant,
    /// The assignment, until the caller is told.
    assignment: Option<v1::GroupAssignment>,
    has_joined: bool,
    responded_at: Instant,
    /// Whether a response is due even if it is empty: most proxies close a stream without data, regardless of pings.
    is_idle: bool,
}

impl<M: Mode> Session<M> {
    fn new(mode: M, member: Arc<Member>, connection: Connection<M>) -> Self {
        Self {
            mode,
            partitions: Assignment::default(),
            readers: Readers::new(member.clone()),
            commit: None,
            unconfirmed: BTreeMap::new(),
            member,
            connection,
            heartbeat: None,
            next_heartbeat: Instant::now(),
            assignment: None,
            has_joined: false,
            responded_at: Instant::now(),
            is_idle: false,
        }
    }

    /// Returns the last confirmations and the stream's status, once the member has left.
    async fn serve(mut self) -> (M::Response, Result<(), Status>) {
        let Err(end) = self.run().await;
        self.suspend_pings(STATUS_GRACE);
        // They hold memory that other streams may wait for.
        self.readers = Readers::new(self.member.clone());
        self.connection.requests = Box::pin(futures::stream::empty());
        if M::COUNTS_FAILURES && self.has_caller_failed(&end).await {
            self.mode.abandon();
        }
        let stopped = self.connection.stopping.clone();
        let result = match end {
            End::Closed => unless_stopped(&stopped, self.flush()).await,
            End::Interrupted(status) | End::Abandoned(status) => {
                // The confirmations tell what was committed.
                let _ = unless_stopped(&stopped, self.flush()).await;
                Err(status)
            }
            End::Failed(status) => Err(status),
        };
        let notices = Notices { assignment: None, ..self.take_notices() };
        let last = self.mode.response(None, notices);
        let Self { member, heartbeat, mode, commit, .. } = self;
        drop((mode, commit));
        let leave = async {
            // A join that arrived after the leave would keep its partitions for a whole session.
            if let Some(heartbeat) = heartbeat {
                let _ = timeout(LEAVE_TIMEOUT, heartbeat).await;
            }
            member.leave(Instant::now() + LEAVE_TIMEOUT).await.map_err(status)
        };
        if let Err(error) = unless_stopped(&stopped, leave).await {
            tracing::debug!(%error, "a subscription could not leave its group");
        }
        (last, result)
    }

    /// Whether the unanswered deliveries may have caused the stream's end, unlike a deploy, an expired login or a stopping broker.
    async fn has_caller_failed(&mut self, end: &End) -> bool {
        match end {
            _ if self.connection.stopping.is_cancelled() => false,
            End::Abandoned(_) => true,
            // A cancelled call ends its requests in the same way, but it also stops taking responses.
            End::Closed if self.mode.awaits_acknowledgement() => {
                timeout(CANCEL_GRACE, self.connection.responses.closed()).await.is_ok()
            }
            End::Closed | End::Interrupted(_) | End::Failed(_) => false,
        }
    }

    /// The end of a stream that takes no more responses. Only its requests tell whether its login has ended.
    fn end_without_responses(&mut self) -> End {
        loop {
            match self.connection.requests.try_next().now_or_never() {
                Some(Ok(Some(_))) => {}
                Some(Err(status)) => return End::of_broken(status),
                Some(Ok(None)) | None => return End::Closed,
            }
        }
    }

    async fn run(&mut self) -> Result<std::convert::Infallible, End> {
        let _eviction = evict_orphaned_members(&self.member.call.node, &self.member.subscription.group_id);
        let (responses, stopped) = (self.connection.responses.clone(), self.connection.stopping.clone());
        let mut gone = std::pin::pin!(responses.closed());
        let mut stopped = std::pin::pin!(stopped.cancelled());
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut next_commit = Instant::now();
        loop {
            let has_news = self.has_news();
            let is_deferred =
                self.commit.is_none() && Instant::now() < next_commit && self.mode.can_commit_later();
            if self.commit.is_none()
                && !is_deferred
                && let Some(commit) = self.mode.begin_commit()
            {
                (self.commit, next_commit) = (Some(commit), Instant::now() + COMMIT_INTERVAL);
            }
            self.release();
            let (is_heartbeat_idle, next_retry) = (self.heartbeat.is_none(), self.mode.next_retry());
            tokio::select! {
                request = self.connection.requests.try_next(), if self.mode.has_room() => {
                    let (request, memory) = request.map_err(End::of_broken)?.ok_or(End::Closed)?;
                    self.mode.take_request(request, memory).map_err(|error| End::Abandoned(status(error)))?;
                }
                room = responses.reserve(), if has_news => room.map_err(|_| self.end_without_responses())?.send(Ok(self.response())),
                page = self.readers.fetch() => {
                    let page = page.map_err(|error| End::Interrupted(status(error)))?;
                    self.mode.fetched(&page);
                    self.readers.keep(page);
                }
                Some(result) = OptionFuture::from(self.commit.as_mut()) => self.end_commit(result)?,
                Some(()) = OptionFuture::from(next_retry.map(sleep_until)) => {}
                () = sleep_until(next_commit), if is_deferred => {}
                () = sleep_until(self.next_heartbeat), if is_heartbeat_idle => self.begin_heartbeat(),
                Some(result) = OptionFuture::from(self.heartbeat.as_mut()) => {
                    self.heartbeat = None;
                    self.follow(result.map_err(|error| End::Failed(status(error)))?);
                }
                _ = ticks.tick() => self.tick()?,
                () = &mut gone => return Err(self.end_without_responses()),
                () = &mut stopped => return Err(End::Interrupted(stopping().into())),
            }
        }
    }

    fn end_commit(&mut self, result: Result<(), CommitError>) -> Result<(), End> {
        self.commit = None;
        result
            .map(|()| self.unconfirmed.extend(self.mode.committed()))
            .or_else(|failure| self.mode.commit_failed(failure))
    }

    /// Commits all that can be committed.
    async fn flush(&mut self) -> Result<(), Status> {
        let mut outcome = Ok(());
        while let Some(commit) = self.commit.take().or_else(|| self.mode.begin_commit()) {
            let result = commit.await;
            match self.end_commit(result) {
                Ok(()) | Err(End::Closed) => {}
                Err(End::Interrupted(status) | End::Abandoned(status)) => outcome = Err(status),
                // A later commit would pass over these records.
                Err(End::Failed(status)) => return Err(status),
            }
        }
        outcome
    }

    fn has_news(&mut self) -> bool {
        self.mode.prepare(&mut self.readers)
            || !self.unconfirmed.is_empty()
            || self.assignment.is_some()
            || self.is_idle
    }

    fn take_notices(&mut self) -> Notices {
        let committed = std::mem::take(&mut self.unconfirmed).into_iter();
        let committed = committed.map(|(of, offset)| self.member.subscription.position(of, offset)).collect();
        Notices { committed, assignment: self.assignment.take() }
    }

    fn response(&mut self) -> M::Response {
        (self.responded_at, self.is_idle) = (Instant::now(), false);
        let notices = self.take_notices();
        let response = self.mode.response(Some(&mut self.readers), notices);
        self.suspend_pings(PING_SUSPENSION);
        response
    }

    /// A caller that is busy with records may be unable to answer pings, so only its acknowledgement timeout applies.
    fn suspend_pings(&self, duration: Duration) {
        if self.mode.awaits_acknowledgement() {
            self.connection.keepalive.suspend(duration);
        }
    }

    fn begin_heartbeat(&mut self) {
        let (member, owned) =
            (self.member.clone(), self.member.subscription.assignment(self.partitions.owned()));
        self.heartbeat = Some(async move { member.heartbeat(owned).await }.boxed());
        // A release meanwhile brings this forward.
        self.next_heartbeat = Instant::now() + REQUEST_TIMEOUT;
    }

    fn follow(&mut self, HeartbeatResult { assignment, interval }: HeartbeatResult) {
        self.next_heartbeat = self.next_heartbeat.min(Instant::now() + interval);
        let Some(assignment) = assignment else { return };
        let change = self.partitions.assign(&assignment);
        for partition in &change.revoked {
            self.readers.remove(*partition);
            self.mode.revoke(*partition);
        }
        change.added.iter().for_each(|partition| self.readers.add(*partition));
        if !std::mem::replace(&mut self.has_joined, true) || change != Default::default() {
            self.assignment = Some(self.member.subscription.assignment(self.partitions.reading()));
        }
    }

    /// Tells the coordinator at once of partitions that another member can have now.
    fn release(&mut self) {
        if self.partitions.release(|of| self.mode.release(of)) {
            self.next_heartbeat = Instant::now();
        }
    }

    fn tick(&mut self) -> Result<(), End> {
        self.readers.shed();
        let now = Instant::now();
        self.suspend_pings(PING_SUSPENSION);
        self.is_idle = now >= self.responded_at + 2 * self.connection.keepalive.interval();
        if self.connection.deadline.is_some_and(|deadline| now >= deadline) {
            return Err(End::Interrupted(Status::deadline_exceeded("the stream's deadline has passed")));
        }
        self.mode.tick(&mut self.readers).map_err(|error| End::Abandoned(status(error)))
    }
}

/// Runs a step of an ending stream, for a short time only if the broker stops.
async fn unless_stopped(
    stopped: &CancellationToken,
    step: impl Future<Output = Result<(), Status>>,
) -> Result<(), Status> {
    tokio::select! {
        result = step => result,
        () = stopped.cancelled().then(|()| sleep(STOP_GRACE)) => Err(status(stopping().to_grpc())),
    }
}
