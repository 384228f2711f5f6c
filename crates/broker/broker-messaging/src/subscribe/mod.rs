//! Subscribe: one loop for each stream, which owns its [`Cumulative`] acknowledgements and waits for all that can happen to it.
//!
//! ```text
//!  leaders ──▶ Readers ──▶ Cumulative ◀──▶ caller
//!                           ▲ │
//!     heartbeats (Member) ──┘ └─ commits ──▶ coordinators, and the leaders of outputs
//! ```
//!
//! If the cluster fails a commit, the stream ends, and the next one goes on from the group's offsets. So a caller has one thing to do
//! after any failure.

mod cumulative;
pub(crate) mod fetcher;
mod member;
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

use self::{
    cumulative::{Commit, Cumulative},
    member::{HeartbeatResult, Member, REQUEST_TIMEOUT},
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

/// A stream's two directions.
pub(crate) struct Connection {
    pub(crate) requests: BoxStream<'static, Result<(v1::SubscribeRequest, Memory), Status>>,
    pub(crate) responses: mpsc::Sender<Result<v1::SubscribeResponse, Status>>,
    pub(crate) keepalive: Keepalive,
    pub(crate) deadline: Option<Instant>,
    /// Cancelled when the broker stops.
    pub(crate) stopping: CancellationToken,
}

/// Why a stream ends.
enum End {
    /// The caller has closed its sending side, or has cancelled the call.
    Closed,
    /// It cannot go on, but what was acknowledged is still committed.
    Interrupted(Status),
    /// The member can commit nothing more.
    Failed(Status),
}

/// Serves a stream to its end, and returns its last responses.
pub(crate) async fn subscribe(
    call: Call,
    mut connection: Connection,
) -> Vec<Result<v1::SubscribeResponse, Status>> {
    let (last, result) = match open(call, &mut connection).await {
        Ok((acks, member)) => Box::pin(Session::new(acks, member, connection).serve()).await,
        Err(status) => (v1::SubscribeResponse::default(), Err(status)),
    };
    (last != v1::SubscribeResponse::default())
        .then_some(Ok(last))
        .into_iter()
        .chain(result.err().map(Err))
        .collect()
}

async fn open(call: Call, connection: &mut Connection) -> Result<(Cumulative, Arc<Member>), Status> {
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
        let _ = connection.responses.try_send(Ok(v1::SubscribeResponse::default()));
        connection.requests.try_next().await
    };
    let first = tokio::select! {
        first = timeout(REQUEST_TIMEOUT, first) => first.map_err(late)??,
        () = connection.stopping.cancelled() => return Err(stopping().into()),
    };
    let (first, _memory) = first.ok_or_else(|| status(no_subscription()))?;
    Cumulative::open(call, first).await.map_err(status)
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
struct Session {
    member: Arc<Member>,
    connection: Connection,
    acks: Cumulative,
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

impl Session {
    fn new(acks: Cumulative, member: Arc<Member>, connection: Connection) -> Self {
        Self {
            acks,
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
    async fn serve(mut self) -> (v1::SubscribeResponse, Result<(), Status>) {
        let Err(end) = self.run().await;
        self.suspend_pings(STATUS_GRACE);
        // They hold memory that other streams may wait for.
        self.readers = Readers::new(self.member.clone());
        self.connection.requests = Box::pin(futures::stream::empty());
        let stopped = self.connection.stopping.clone();
        let result = match end {
            End::Closed => unless_stopped(&stopped, self.flush()).await,
            End::Interrupted(status) => {
                // The confirmations tell what was committed.
                let _ = unless_stopped(&stopped, self.flush()).await;
                Err(status)
            }
            End::Failed(status) => Err(status),
        };
        let last = v1::SubscribeResponse { committed: self.take_committed(), ..Default::default() };
        let Self { member, heartbeat, acks, commit, .. } = self;
        drop((acks, commit));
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
                self.commit.is_none() && Instant::now() < next_commit && self.acks.can_commit_later();
            if self.commit.is_none()
                && !is_deferred
                && let Some(commit) = self.acks.begin_commit()
            {
                (self.commit, next_commit) = (Some(commit), Instant::now() + COMMIT_INTERVAL);
            }
            self.release();
            let is_heartbeat_idle = self.heartbeat.is_none();
            tokio::select! {
                request = self.connection.requests.try_next(), if self.acks.has_room() => {
                    let (request, memory) = request.map_err(End::Interrupted)?.ok_or(End::Closed)?;
                    self.acks.take_request(request, memory).map_err(|error| End::Interrupted(status(error)))?;
                }
                room = responses.reserve(), if has_news => room.map_err(|_| End::Closed)?.send(Ok(self.response())),
                page = self.readers.fetch() => {
                    let page = page.map_err(|error| End::Interrupted(status(error)))?;
                    self.acks.fetched(&page);
                    self.readers.keep(page);
                }
                Some(result) = OptionFuture::from(self.commit.as_mut()) => self.end_commit(result).map_err(End::Failed)?,
                () = sleep_until(next_commit), if is_deferred => {}
                () = sleep_until(self.next_heartbeat), if is_heartbeat_idle => self.begin_heartbeat(),
                Some(result) = OptionFuture::from(self.heartbeat.as_mut()) => {
                    self.heartbeat = None;
                    self.follow(result.map_err(|error| End::Failed(status(error)))?);
                }
                _ = ticks.tick() => self.tick()?,
                () = &mut gone => return Err(End::Closed),
                () = &mut stopped => return Err(End::Interrupted(stopping().into())),
            }
        }
    }

    fn end_commit(&mut self, result: Result<(), Error>) -> Result<(), Status> {
        self.commit = None;
        result.map(|()| self.unconfirmed.extend(self.acks.committed())).map_err(status)
    }

    /// Commits all that can be committed. After a failure, a later commit would pass over records.
    async fn flush(&mut self) -> Result<(), Status> {
        while let Some(commit) = self.commit.take().or_else(|| self.acks.begin_commit()) {
            let result = commit.await;
            self.end_commit(result)?;
        }
        Ok(())
    }

    fn has_news(&mut self) -> bool {
        self.acks.can_deliver(&self.readers)
            || !self.unconfirmed.is_empty()
            || self.assignment.is_some()
            || self.is_idle
    }

    fn take_committed(&mut self) -> Vec<v1::RecordPosition> {
        let committed = std::mem::take(&mut self.unconfirmed).into_iter();
        committed.map(|(of, offset)| self.member.subscription.position(of, offset)).collect()
    }

    fn response(&mut self) -> v1::SubscribeResponse {
        (self.responded_at, self.is_idle) = (Instant::now(), false);
        let (committed, assignment) = (self.take_committed(), self.assignment.take());
        let response =
            v1::SubscribeResponse { records: self.acks.deliver(&mut self.readers), committed, assignment };
        self.suspend_pings(PING_SUSPENSION);
        response
    }

    /// A caller that is busy with records may be unable to answer pings, so only its acknowledgement timeout applies.
    fn suspend_pings(&self, duration: Duration) {
        if self.acks.awaits_acknowledgement() {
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
        }
        change.added.iter().for_each(|partition| self.readers.add(*partition));
        if !std::mem::replace(&mut self.has_joined, true) || change != Default::default() {
            self.assignment = Some(self.member.subscription.assignment(self.partitions.reading()));
        }
    }

    /// Tells the coordinator at once of partitions that another member can have now.
    fn release(&mut self) {
        if self.partitions.release(|of| self.acks.release(of)) {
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
        self.acks.tick().map_err(|error| End::Interrupted(status(error)))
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
