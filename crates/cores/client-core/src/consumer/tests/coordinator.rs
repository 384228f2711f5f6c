//! The group coordinator's own decisions (`semel-group`) for one shard, with a log, timers, and owners that change.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use semel_group::{
    Config, Error, Group, GroupId, InstanceId, MemberId, Reply, Request as Ask, Timer, Wait,
    classic::{
        heartbeat::Heartbeat,
        join::{JoinGroup, Joined as CoreJoined},
        leave::{LeaveGroup, Leaving},
        sync::SyncGroup,
    },
    consumer::{self, heartbeat::Heartbeat as ConsumerHeartbeat},
    groups::describe::DescribeGroup,
    offsets::{
        commit::{Committer, NewOffset, OffsetCommit},
        fetch::OffsetFetch,
    },
};
use semel_kafka_wire::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, KString,
    messages::consumer_protocol::TopicPartitions,
};
use semel_metadata::{ClusterImage, CoordinatorKind, testing::grow_topic};
use semel_model::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use semel_rsm::{Answer, Ctx, Entry, Outcome, StateMachine, Stored, TimerOp};

use super::*;

const GROUP: &str = "g";

/// Who asked: a consumer's number, its life and its request.
pub(super) type Caller = (usize, u32, RequestId);

pub(super) struct Coordinator {
    machine: Group,
    log: Vec<Entry>,
    image: ClusterImage,
    parked: BTreeMap<Wait, Caller>,
    timers: BTreeMap<Timer, Timestamp>,
    asked: u64,
    pub(super) answers: Vec<(Caller, Result<Response, Refused>)>,
}

fn refused(error: &Error) -> Refused {
    let reason = match error {
        Error::UnknownMemberId
        | Error::FencedMemberEpoch { .. }
        | Error::IllegalGeneration
        | Error::GroupIdNotFound(_) => Reason::NotMember,
        Error::StaleMemberEpoch => Reason::StaleEpoch,
        Error::RebalanceInProgress => Reason::Rebalancing,
        Error::FencedInstanceId => Reason::InstanceReplaced,
        Error::UnreleasedInstanceId(_) => Reason::InstanceInUse,
        Error::UnstableOffsetCommit => Reason::Unavailable,
        _ => Reason::Final,
    };
    Refused { reason, message: error.to_string().into() }
}

fn unavailable() -> Refused {
    Refused { reason: Reason::Unavailable, message: "the shard has moved".into() }
}

fn wire(partitions: &Partitions) -> Vec<TopicPartitions> {
    let mut topics = BTreeMap::<Arc<str>, Vec<i32>>::new();
    partitions.iter().for_each(|of| topics.entry(of.topic.clone()).or_default().push(of.partition.get()));
    topics
        .into_iter()
        .map(|(topic, partitions)| TopicPartitions { topic: (&*topic).into(), partitions })
        .collect()
}

fn from_wire(topics: Vec<TopicPartitions>) -> Partitions {
    let each = topics.into_iter().flat_map(|one| {
        let topic: Arc<str> = (&*one.topic).into();
        one.partitions.into_iter().map(move |index| TopicPartition::new(topic.clone(), index))
    });
    each.collect()
}

impl Coordinator {
    pub(super) fn new(topics: &[(&str, i32)]) -> Self {
        let mut coordinator = Self {
            machine: Self::empty(),
            log: Vec::new(),
            image: ClusterImage::new(),
            parked: BTreeMap::new(),
            timers: BTreeMap::new(),
            asked: 0,
            answers: Vec::new(),
        };
        // Without it the cluster is not known yet.
        coordinator.grow(CoordinatorKind::Group.topic(), 1);
        for (topic, count) in topics {
            coordinator.grow(topic, *count);
        }
        let image = coordinator.image.clone();
        coordinator.own(Timestamp(0), Ask::Activated(image.into()));
        coordinator
    }

    fn empty() -> Group {
        Group::new(Arc::new(Config { initial_rebalance_delay: Millis(100), ..Config::default() }))
    }

    /// Creates a topic, or gives it more partitions.
    fn grow(&mut self, topic: &str, count: i32) {
        let new_id = TopicId::from_bytes([self.image.topics().count() as u8 + 1; 16]);
        grow_topic(&mut self.image, topic, new_id, count);
    }

    pub(super) fn topics(&self) -> BTreeMap<Arc<str>, i32> {
        let visible = self.image.topics().filter(|one| !one.name.is_internal());
        visible.map(|one| (Arc::from(one.name.as_str()), one.partition_count())).collect()
    }

    pub(super) fn add_partition(&mut self, now: Timestamp, topic: &str) {
        let count = self.topics()[topic];
        self.grow(topic, count + 1);
        let image = self.image.clone();
        self.own(now, Ask::Metadata(image.into()));
    }

    fn ask(&mut self, now: Timestamp, ask: Ask, caller: Option<Caller>) -> Option<Result<Reply, Error>> {
        self.asked += 1;
        let ctx = Ctx { now, position: self.log.len() as u64, entropy: u128::from(self.asked) << 64 | 7 };
        let Outcome { records, answer, wake, timers } = match self.machine.handle(&ctx, ask) {
            Ok(outcome) => outcome,
            Err(error) => return Some(Err(error)),
        };
        for record in &records {
            self.machine.apply(record);
            self.log.push(Group::encode(record));
        }
        for timer in timers {
            match timer {
                TimerOp::Set(timer, after) => drop(self.timers.insert(timer, now.plus(after))),
                TimerOp::Cancel(timer) => drop(self.timers.remove(&timer)),
            }
        }
        let now_answered = match answer {
            Answer::Now(Reply::Refused(error)) => Some(Err(error)),
            Answer::Now(reply) => Some(Ok(reply)),
            Answer::Park(wait) => {
                if let Some(caller) = caller
                    && let Some(earlier) = self.parked.insert(wait, caller)
                {
                    self.answers.push((earlier, Err(refused(&Error::RebalanceInProgress))));
                }
                None
            }
        };
        for (wait, reply) in wake {
            if let Some(caller) = self.parked.remove(&wait) {
                let reply = match reply {
                    Reply::Refused(error) => Err(error),
                    reply => Ok(reply),
                };
                let answer = self.translate(reply);
                self.answers.push((caller, answer));
            }
        }
        now_answered
    }

    fn own(&mut self, now: Timestamp, ask: Ask) {
        self.ask(now, ask, None);
    }

    /// Another owner replays the log. Whoever waited is told to ask again.
    pub(super) fn fail_over(&mut self, now: Timestamp) {
        self.machine = Self::empty();
        self.log.retain(|entry| *entry != Entry::Soft);
        for entry in &self.log {
            if let Some(record) = Group::decode(entry.clone()).unwrap() {
                self.machine.apply(&record);
            }
        }
        self.timers.clear();
        for (_, caller) in std::mem::take(&mut self.parked) {
            self.answers.push((caller, Err(unavailable())));
        }
        let image = self.image.clone();
        self.own(now, Ask::Activated(image.into()));
    }

    pub(super) fn next_timer(&self) -> Option<Timestamp> {
        self.timers.values().min().copied()
    }

    pub(super) fn fire(&mut self, now: Timestamp) {
        while let Some(timer) = self.timers.iter().find(|(_, at)| **at <= now).map(|(timer, _)| timer.clone())
        {
            self.timers.remove(&timer);
            self.own(now, Ask::Fired(timer));
        }
    }

    /// What the group has committed.
    pub(super) fn committed(&mut self, now: Timestamp) -> BTreeMap<TopicPartition, Offset> {
        let fetch = OffsetFetch { group_id: GROUP.into(), member: None, topics: None, require_stable: false };
        let Some(Ok(reply)) = self.ask(now, Ask::Fetch(fetch), None) else { return BTreeMap::new() };
        match self.translate(Ok(reply)) {
            Ok(Response::Positions(positions)) => {
                positions.into_iter().map(|(of, position)| (of, position.offset)).collect()
            }
            other => panic!("{other:?}"),
        }
    }

    /// Members with their epochs, as the coordinator knows them.
    pub(super) fn members(&mut self, now: Timestamp) -> BTreeMap<Arc<str>, i32> {
        let ask = Ask::Consumer(consumer::Request::Describe(GROUP.into()));
        if let Some(Ok(Reply::Consumer(consumer::Reply::Described(group)))) = self.ask(now, ask, None) {
            return group.members.into_iter().map(|one| (one.id.0, one.epoch)).collect();
        }
        match self.ask(now, Ask::Describe(DescribeGroup { group_id: GROUP.into() }), None) {
            Some(Ok(Reply::Described(group))) => {
                group.members.into_iter().map(|one| (one.id.0, group.generation)).collect()
            }
            _ => BTreeMap::new(),
        }
    }

    pub(super) fn serve(&mut self, now: Timestamp, caller: Caller, request: Request) {
        let ask = match request {
            Request::Heartbeat(beat) => self.heartbeat(beat),
            Request::Join(join) => join_group(join),
            Request::Sync(sync) => Ask::Sync(SyncGroup {
                group_id: GROUP.into(),
                generation: sync.member.epoch,
                member_id: MemberId(sync.member.id),
                instance_id: sync.member.instance_id.map(InstanceId),
                protocol_type: Some("consumer".into()),
                protocol: Some(sync.protocol),
                assignments: sync
                    .assignments
                    .iter()
                    .map(|(id, part)| (MemberId(id.clone()), part_of(part)))
                    .collect(),
            }),
            Request::ClassicHeartbeat(member) => Ask::Heartbeat(Heartbeat {
                group_id: GROUP.into(),
                generation: member.epoch,
                member_id: MemberId(member.id),
                instance_id: member.instance_id.map(InstanceId),
            }),
            Request::Leave(member) => Ask::Leave(LeaveGroup {
                group_id: GROUP.into(),
                members: vec![Leaving {
                    member_id: Some(MemberId(member.id)),
                    instance_id: None,
                    reason: None,
                }],
            }),
            Request::Commit { member, positions, forward_only } => commit(member, &positions, forward_only),
            Request::Positions(partitions) => {
                let mut topics = BTreeMap::<Arc<str>, Vec<PartitionIndex>>::new();
                for of in partitions {
                    topics.entry(of.topic).or_default().push(of.partition);
                }
                let topics = Some(topics.into_iter().collect());
                Ask::Fetch(OffsetFetch { group_id: GROUP.into(), member: None, topics, require_stable: true })
            }
            Request::Topics => {
                let topics = self.topics();
                self.answers.push((caller, Ok(Response::Topics(topics))));
                return;
            }
            Request::Find { .. } | Request::Fetch { .. } => panic!("{request:?} is not for a coordinator"),
        };
        if let Some(reply) = self.ask(now, ask, Some(caller)) {
            let answer = self.translate(reply);
            self.answers.push((caller, answer));
        }
    }

    fn heartbeat(&self, beat: super::Heartbeat) -> Ask {
        let owned = beat.owned.map(|owned| {
            let mut topics = BTreeMap::<TopicId, Vec<i32>>::new();
            for of in owned {
                let id = self.image.topic_by_name(&of.topic).unwrap().id;
                topics.entry(id).or_default().push(of.partition.get());
            }
            topics.into_iter().collect()
        });
        Ask::Consumer(consumer::Request::Heartbeat(ConsumerHeartbeat {
            group_id: GROUP.into(),
            member_id: Some(MemberId(beat.member.id)),
            epoch: beat.member.epoch,
            instance_id: beat.member.instance_id.map(InstanceId),
            rack_id: None,
            rebalance_timeout: beat.about.as_ref().map(|about| about.rebalance_timeout),
            topics: beat.about.as_ref().map(|about| about.topics.iter().cloned().collect()),
            regex: beat.about.and_then(|about| about.pattern),
            assignor: None,
            owned,
            client_id: "c".into(),
            viewer: semel_metadata::access::Viewer::Node,
            client_host: "h".into(),
        }))
    }

    fn translate(&self, reply: Result<Reply, Error>) -> Result<Response, Refused> {
        match reply {
            Err(Error::MemberIdRequired(id)) => Ok(Response::Joined(Joined {
                member_id: id.0,
                generation: -1,
                protocol: "".into(),
                leads: false,
                members: Vec::new(),
                skip_assignment: false,
            })),
            Err(error) => Err(refused(&error)),
            Ok(Reply::Done) => Ok(Response::Done),
            Ok(Reply::Left(_)) => Ok(Response::Done),
            Ok(Reply::Joined(joined)) => Ok(Response::Joined(joined_from(joined))),
            Ok(Reply::Synced(synced)) if synced.assignment.is_empty() => {
                Ok(Response::Synced(Partitions::new()))
            }
            Ok(Reply::Synced(synced)) => {
                let (_, part) = ConsumerProtocolAssignment::from_bytes(synced.assignment).unwrap();
                Ok(Response::Synced(from_wire(part.assigned_partitions)))
            }
            Ok(Reply::Consumer(consumer::Reply::Heartbeat(beaten))) => {
                let name = |of: &semel_model::TopicPartition| {
                    let topic = self.image.topic(of.topic).unwrap().name.as_str();
                    TopicPartition::new(topic, of.partition.get())
                };
                Ok(Response::Heartbeat {
                    epoch: beaten.epoch,
                    interval: beaten.interval,
                    assignment: beaten.assignment.map(|part| part.iter().map(name).collect()),
                })
            }
            Ok(Reply::Partitions(results)) => {
                assert!(results.iter().all(Result::is_ok), "{results:?}");
                Ok(Response::Committed(Vec::new()))
            }
            Ok(Reply::Fetched(fetched)) => {
                let mut positions = BTreeMap::new();
                for (topic, partitions) in fetched.topics {
                    for one in partitions {
                        if let Some(committed) = one.offset.unwrap() {
                            let of = TopicPartition::new(topic.clone(), one.partition.get());
                            positions.insert(of, Position::from(committed.offset));
                        }
                    }
                }
                Ok(Response::Positions(positions))
            }
            Ok(reply) => panic!("{reply:?}"),
        }
    }
}

fn part_of(part: &Partitions) -> Bytes {
    ConsumerProtocolAssignment { assigned_partitions: wire(part), user_data: None }.to_bytes(3).unwrap()
}

fn commit(member: Option<Member>, positions: &BTreeMap<TopicPartition, Position>, forward_only: bool) -> Ask {
    let member = member.unwrap_or(Member { id: "".into(), epoch: -1, instance_id: None });
    let committer = Committer {
        member_id: MemberId(member.id),
        instance_id: member.instance_id.map(InstanceId),
        epoch: member.epoch,
    };
    let offsets = positions.iter().map(|(of, position)| NewOffset {
        topic: of.topic.clone(),
        partition: of.partition,
        offset: position.offset,
        leader_epoch: LeaderEpoch::NONE,
        metadata: position.metadata.clone(),
    });
    let offsets = offsets.collect();
    Ask::Commit(OffsetCommit {
        group_id: GroupId::from(GROUP),
        committer,
        forward_only,
        knows_epochs: true,
        retention: None,
        offsets,
    })
}

fn join_group(join: Join) -> Ask {
    let protocols = join.protocols.into_iter().map(|(name, told)| {
        let subscription = ConsumerProtocolSubscription {
            topics: told.topics.iter().map(|topic| KString::from(&**topic)).collect(),
            user_data: Some(told.user_data),
            owned_partitions: wire(&told.owned),
            generation_id: told.generation,
            rack_id: None,
        };
        (name, subscription.to_bytes(3).unwrap())
    });
    Ask::Join(JoinGroup {
        group_id: GROUP.into(),
        member_id: Some(join.member.id).filter(|id| !id.is_empty()).map(MemberId),
        instance_id: join.member.instance_id.map(InstanceId),
        client_id: "c".into(),
        client_host: "h".into(),
        session_timeout: join.session_timeout,
        rebalance_timeout: join.rebalance_timeout,
        protocol_type: "consumer".into(),
        protocols: protocols.collect(),
        reason: None,
        requires_known_member_id: true,
        supports_skip_assignment: true,
    })
}

fn joined_from(joined: CoreJoined) -> Joined {
    let members = joined.members.into_iter().map(|member| {
        let (_, told) = ConsumerProtocolSubscription::from_bytes(member.metadata).unwrap();
        let subscription = MemberSubscription {
            topics: told.topics.iter().map(|topic| Arc::from(&**topic)).collect(),
            owned: from_wire(told.owned_partitions),
            generation: told.generation_id,
            rack: None,
            user_data: told.user_data.unwrap_or_default(),
        };
        (member.id.0, subscription)
    });
    Joined {
        leads: joined.leader == joined.member_id,
        generation: joined.generation,
        protocol: joined.protocol.unwrap(),
        skip_assignment: joined.skip_assignment,
        members: members.collect(),
        member_id: joined.member_id.0,
    }
}
