//! One shard's groups and offsets as a state machine: the state, and the one `match` over requests and records.

use std::sync::Arc;

use imbl::OrdMap;
use semel_metadata::ClusterImage;
use semel_model::{ProducerId, Timestamp, TopicPartition};
use semel_rsm::{Ctx, Draft, Outcome, StateMachine};

use crate::{
    classic::{
        ClassicGroup,
        heartbeat::{Heartbeat, Watch},
        join::{JoinGroup, Joined},
        leave::{LeaveGroup, Left},
        sync::{SyncGroup, Synced},
    },
    config::Config,
    consumer::{self, ConsumerGroup},
    error::Error,
    groups::{
        delete::DeleteGroup,
        describe::{DescribeGroup, Described},
        history::{Event, History},
        list::{ListGroups, ListedGroup},
    },
    ids::{GroupId, MemberId},
    offsets::{
        CommittedOffset, Offsets, PartitionKey,
        commit::OffsetCommit,
        delete::OffsetDelete,
        fetch::{FetchedOffsets, OffsetFetch},
        transaction::{EndTransaction, Ended, TxnOffsetCommit, Verification, VerifyTransaction},
    },
    share::{self, ShareGroup},
    streams::{self, StreamsGroup},
};

/// The groups and committed offsets of one shard: one partition of `__consumer_offsets`.
#[derive(Clone, Debug)]
pub struct Group {
    pub(crate) config: Arc<Config>,
    /// Every group that has a protocol or members. One that only has offsets (a consumer that assigns its partitions
    /// itself) is not here.
    pub(crate) groups: OrdMap<GroupId, GroupState>,
    /// Classic groups as the log has them: what a new owner would find.
    pub(crate) stored: OrdMap<GroupId, Arc<ClassicGroup>>,
    /// Committed offsets of all groups, those of undecided transactions, and when what expires.
    pub(crate) offsets: Offsets,
    /// How far share groups are.
    pub(crate) progress: OrdMap<(GroupId, TopicPartition), Arc<share::progress::Kept>>,
    /// The cluster as this coordinator sees it now. Soft: topics for assignors, and which are gone.
    pub(crate) image: Arc<ClusterImage>,
    /// How many rebalances there were since the shard was loaded. Soft.
    pub(crate) rebalances: u64,
    /// The recent past of groups. Soft.
    pub(crate) history: OrdMap<GroupId, History>,
}

/// A group with a protocol. A group that only has offsets has no entry of its own.
#[derive(Clone, Debug, PartialEq)]
pub enum GroupState {
    /// JoinGroup and SyncGroup: the members' leader assigns.
    Classic(Arc<ClassicGroup>),
    /// KIP-848: the coordinator assigns.
    Consumer(Arc<ConsumerGroup>),
    /// KIP-1071: the coordinator assigns the tasks of Kafka Streams.
    Streams(Arc<StreamsGroup>),
    /// KIP-932: members read the same partitions.
    Share(Arc<ShareGroup>),
}

impl GroupState {
    /// Kafka's words for its type and its state.
    pub(crate) fn names(&self) -> (&'static str, &'static str) {
        match self {
            Self::Classic(group) => ("classic", group.state.name()),
            Self::Consumer(group) => ("consumer", group.state().name()),
            Self::Streams(group) => ("streams", group.state()),
            Self::Share(group) => ("share", group.state().name()),
        }
    }

    /// Or is about to have.
    pub(crate) fn has_members(&self) -> bool {
        match self {
            Self::Classic(group) => !group.is_bare(),
            Self::Consumer(group) => !group.is_empty(),
            Self::Streams(group) => !group.is_empty(),
            Self::Share(group) => !group.is_empty(),
        }
    }

    /// What takes a group without members out of the log. Its offsets, or its progress, go by records of their own.
    pub(crate) fn removed(&self, group_id: &GroupId) -> Vec<Record> {
        match self {
            Self::Classic(_) => vec![Record::ClassicRemoved(group_id.clone())],
            Self::Consumer(group) => group.removed(group_id).into_iter().map(Record::Consumer).collect(),
            Self::Streams(_) => streams::removed(group_id),
            Self::Share(_) => share::records(group_id, [share::Change::Epoch(None)]),
        }
    }
}

/// What is asked of a shard. Each operation has its file.
#[derive(Clone, Debug)]
pub enum Request {
    /// The shard is loaded and owned: the answer brings the timers that its state calls for. The first request.
    Activated(Box<ClusterImage>),
    /// The cluster has changed.
    Metadata(Box<ClusterImage>),
    /// The settings are these, for the request inside and from then on.
    Configured(Arc<Config>, Box<Self>),
    /// A timer has run out.
    Fired(Timer),
    /// Whoever waited for this has gone (its connection is closed).
    Abandoned(Wait),
    /// Classic protocol: become a member, or take part in a rebalance.
    Join(JoinGroup),
    /// Classic protocol: hand in the assignment, or get one's part of it.
    Sync(SyncGroup),
    /// Classic protocol: still here.
    Heartbeat(Heartbeat),
    /// Classic protocol: a broker wants to know when a generation ends.
    Watch(Watch),
    /// Members go.
    Leave(LeaveGroup),
    /// Commit offsets.
    Commit(OffsetCommit),
    /// Read committed offsets.
    Fetch(OffsetFetch),
    /// Forget committed offsets.
    DeleteOffsets(OffsetDelete),
    /// Begin to verify that a transaction is open, before its first offsets.
    VerifyTransaction(VerifyTransaction),
    /// Commit offsets in a transaction.
    TxnCommit(TxnOffsetCommit),
    /// A transaction has ended.
    EndTransaction(EndTransaction),
    /// Forget a group.
    Delete(DeleteGroup),
    /// Which groups there are.
    List(ListGroups),
    /// One group and its members.
    Describe(DescribeGroup),
    /// The protocol of KIP-848.
    Consumer(consumer::Request),
    /// The protocol of KIP-1071.
    Streams(streams::Request),
    /// Share groups.
    Share(share::Request),
}

/// What is answered.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// Nothing more to say.
    Done,
    /// As an `Err` of the request: for callers who waited, and where being refused changes something.
    Refused(Error),
    /// To `Join`.
    Joined(Joined),
    /// To `Sync`.
    Synced(Synced),
    /// To `Leave`.
    Left(Left),
    /// To `Commit`, `TxnCommit` and `DeleteOffsets`: for each partition, in the order asked.
    Partitions(Vec<Result<(), Error>>),
    /// To `Fetch`.
    Fetched(FetchedOffsets),
    /// To `VerifyTransaction`. `None`: the transaction is known here, and nobody need be asked.
    Verify(Option<Verification>),
    /// To `List`.
    Listed(Vec<ListedGroup>),
    /// To `Describe`.
    Described(Described),
    /// To `Consumer`.
    Consumer(consumer::Reply),
    /// To `Streams`.
    Streams(streams::Reply),
    /// To `Share`.
    Share(share::Reply),
}

/// What a caller waits for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wait {
    /// The other members to join.
    Join(GroupId, MemberId),
    /// The leader's assignment.
    Sync(GroupId, MemberId),
    /// The next rebalance. A group's members all ask one broker, so there is one who waits.
    Rebalance(GroupId),
}

/// What a timer is for. The shell keeps one of each.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// Offsets and groups may have expired.
    Expiry,
    /// Topics that were gone when the shard was loaded may be gone for good.
    Topics,
    /// A classic member has not been heard of, or has not joined with the id it was given.
    Session(GroupId, MemberId),
    /// A classic group's members have had their time to join.
    Join(GroupId),
    /// A classic group's members have had their time to sync.
    Sync(GroupId),
    /// The protocol of KIP-848.
    Consumer(consumer::Timer),
    /// A member of KIP-1071's protocol is late.
    Streams(GroupId, MemberId, streams::Late),
    /// A member of a share group has not been heard of.
    Share(GroupId, MemberId),
}

/// What changes the state. See [`crate::records`] for how each is stored.
#[derive(Clone, Debug, PartialEq)]
pub enum Record {
    /// A classic group as it is from now on. Stored: when it has an assignment or has lost its last member.
    Classic {
        /// Which.
        group_id: GroupId,
        /// Its state.
        group: Arc<ClassicGroup>,
        /// Whether a new owner is to find it like this.
        stored: bool,
    },
    /// A classic group is gone; its offsets go by their own records.
    ClassicRemoved(GroupId),
    /// An offset. `None` forgets it.
    Offset {
        /// Whose and where.
        key: PartitionKey,
        /// What was committed.
        offset: Option<Arc<CommittedOffset>>,
    },
    /// An offset that counts if its transaction is committed.
    TxnOffset {
        /// Whose transaction.
        producer_id: ProducerId,
        /// Of the transaction.
        producer_epoch: semel_model::ProducerEpoch,
        /// Whose and where.
        key: PartitionKey,
        /// What was committed.
        offset: Arc<CommittedOffset>,
    },
    /// A transaction has ended: its marker.
    TxnEnded(Ended),
    /// Soft: somebody asks the transaction's coordinator whether it is open.
    Verifying(ProducerId, semel_model::ProducerEpoch, Verification),
    /// Soft: an older client's commit was taken, or refused because it may be late.
    Ordered(ProducerId, semel_model::ProducerEpoch, crate::offsets::order::Order),
    /// Soft: look at this group's offsets again then; `None`: when something changes.
    ExpiryChecked(GroupId, Option<Timestamp>),
    /// Soft: an entry of a group's history.
    History(GroupId, Event),
    /// Soft: the cluster as it is now.
    Image(Arc<ClusterImage>),
    /// Soft: the settings as they are now.
    Configured(Arc<Config>),
    /// The protocol of KIP-848.
    Consumer(consumer::Record),
    /// The protocol of KIP-1071.
    Streams(GroupId, streams::Change),
    /// Share groups.
    Share(GroupId, share::Change),
}

impl Group {
    /// A shard without groups.
    #[must_use]
    pub fn new(config: Arc<Config>) -> Self {
        Self {
            config,
            groups: OrdMap::new(),
            stored: OrdMap::new(),
            offsets: Offsets::default(),
            progress: OrdMap::new(),
            image: Arc::new(ClusterImage::new()),
            rebalances: 0,
            history: OrdMap::new(),
        }
    }

    fn configured(&self, ctx: &Ctx, config: Arc<Config>, request: Request) -> Result<Outcome<Self>, Error> {
        if config == self.config {
            return self.handle(ctx, request);
        }
        let expiry = semel_rsm::TimerOp::Set(Timer::Expiry, config.offsets_retention_check_interval);
        let mut outcome = Self { config: config.clone(), ..self.clone() }.handle(ctx, request)?;
        outcome.records.insert(0, Record::Configured(config));
        Ok(outcome.timing(expiry))
    }

    /// A group without members changes its protocol and keeps its offsets: `join` decides as if it had none.
    pub(crate) fn replacing(
        &self,
        group_id: &GroupId,
        group: &GroupState,
        join: impl FnOnce(&Self) -> Result<Outcome<Self>, Error>,
    ) -> Result<Outcome<Self>, Error> {
        let mut draft = Draft::on(self);
        group.removed(group_id).into_iter().for_each(|record| draft.push(record));
        let mut outcome = join(&draft)?;
        outcome.records.splice(..0, draft.into_records());
        Ok(outcome)
    }
}

impl StateMachine for Group {
    type Request = Request;
    type Reply = Reply;
    type Error = Error;
    type Record = Record;
    type Wait = Wait;
    type Timer = Timer;
    /// None: a group's work is done when it is committed.
    type Effect = std::convert::Infallible;

    fn handle(&self, ctx: &Ctx, request: Request) -> Result<Outcome<Self>, Error> {
        request.check_bounds()?;
        let mut outcome = match request {
            Request::Activated(image) => Ok(self.activated(ctx, *image)),
            Request::Metadata(image) => Ok(self.metadata(ctx, *image)),
            Request::Configured(config, request) => return self.configured(ctx, config, *request),
            Request::Fired(Timer::Expiry) => Ok(self.expire(ctx)),
            Request::Fired(Timer::Topics) => Ok(self.forget_lost_topics(ctx)),
            Request::Fired(Timer::Consumer(timer)) => self.consumer_fired(ctx, timer),
            Request::Fired(Timer::Streams(group_id, id, late)) => {
                Ok(self.streams_fired(ctx, &group_id, &id, late))
            }
            Request::Fired(Timer::Share(group_id, id)) => Ok(self.share_fired(&group_id, &id)),
            Request::Fired(timer @ (Timer::Session(..) | Timer::Join(_) | Timer::Sync(_))) => {
                Ok(self.classic_fired(ctx, &timer))
            }
            Request::Abandoned(wait) => Ok(self.abandoned(ctx, &wait)),
            Request::Join(request) => self.join(ctx, request),
            Request::Sync(request) => self.sync(ctx, request),
            Request::Heartbeat(request) => self.heartbeat(request),
            Request::Watch(request) => Ok(self.watch(request)),
            Request::Leave(request) => self.leave(ctx, request),
            Request::Commit(request) => self.commit(ctx, request),
            Request::Fetch(request) => self.fetch(&request),
            Request::DeleteOffsets(request) => self.delete_offsets(&request),
            Request::VerifyTransaction(request) => self.verify_transaction(ctx, &request),
            Request::TxnCommit(request) => self.txn_commit(ctx, request),
            Request::EndTransaction(request) => self.end_transaction(request),
            Request::Delete(request) => self.delete(&request),
            Request::List(request) => Ok(self.list(&request)),
            Request::Describe(request) => self.describe(&request),
            Request::Consumer(request) => self.consumer(ctx, request),
            Request::Streams(request) => self.streams(ctx, request),
            Request::Share(request) => self.share(ctx, request),
        }?;
        let history = self.history_of(ctx.now, &outcome.records);
        outcome.records.extend(history);
        Ok(outcome)
    }

    fn apply(&mut self, record: &Record) {
        self.rebalances += u64::from(self.is_rebalance(record));
        self.apply_history(record);
        match record {
            Record::History(..) => {}
            Record::Classic { group_id, group, stored } => self.apply_classic(group_id, group, *stored),
            Record::ClassicRemoved(group_id) => self.apply_classic_removed(group_id),
            Record::Offset { key, offset } => {
                self.offsets.apply(&self.config, key, offset.as_ref());
                if offset.is_none() {
                    self.forget_if_bare(&key.group_id);
                }
            }
            Record::TxnOffset { producer_id, producer_epoch, key, offset } => {
                self.offsets.apply_pending(*producer_id, *producer_epoch, key, offset);
            }
            Record::TxnEnded(end) => self.offsets.apply_end(&self.config, end),
            Record::Verifying(producer_id, producer_epoch, verification) => {
                self.offsets.apply_verifying(*producer_id, *producer_epoch, *verification);
            }
            Record::Ordered(id, epoch, order) => self.offsets.apply_ordered(*id, *epoch, *order),
            Record::ExpiryChecked(group_id, next) => self.offsets.apply_checked(group_id, *next),
            Record::Image(image) => self.image = image.clone(),
            Record::Configured(config) => {
                // Each group's next look was set by the longer retention.
                if config.offsets_retention < self.config.offsets_retention
                    || config.idle_offsets_max != self.config.idle_offsets_max
                {
                    self.offsets.look_at_all_again();
                }
                self.config = config.clone();
            }
            Record::Consumer(record) => self.apply_consumer(record),
            Record::Streams(group_id, change) => self.apply_streams(group_id, change),
            Record::Share(group_id, change) => self.apply_share(group_id, change),
        }
    }

    fn effects(&self) -> imbl::OrdSet<Self::Effect> {
        imbl::OrdSet::new()
    }
}
