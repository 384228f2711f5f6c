//! A shard with its log, clock, timers and clients, driven by scripts: one line, one thing that happens.
//!
//! ```text
//! a join                      JoinGroup with what `a` knows: its member id once it was told one
//! a join v3 | i=x | sub=s     … of an old client | as static member `x` | with other metadata
//! a sync b=0,1 c=2            SyncGroup with an assignment, if `a` leads
//! a sync all                  … of six partitions among all members
//! a beat | a leave            Heartbeat, LeaveGroup
//! a commit t-0=5 | gen=1      OffsetCommit with its generation, or another
//! commit t-0=5 | keep=1000    … of a consumer that is no member | with a retention
//! txn 7 e=0 a t-0=5           TxnOffsetCommit of producer 7 at epoch 0 for member `a`; `-` for nobody
//! txn 7 e=0 a t-0=5 late      … whose transaction ends while it is being verified
//! txn 7 e=1 a t-0=5 early     … while the last transaction is still being committed
//! commit-txn 7 e=0            the marker; abort-txn | v2: under transaction.version 2
//! fetch | fetch stable        OffsetFetch of everything
//! describe | list | delete    of the group `g`
//! wait 3000                   timers fire
//! topics t u                  the cluster's topics are these now; one that was there keeps its id
//! a forget                    the client starts again, knowing nothing
//! fail over                   another owner replays the log
//! ```

pub(crate) mod shard;

use std::{collections::BTreeMap, fmt::Write, sync::Arc};

use bytes::Bytes;
use expect_test::Expect;
use semel_kafka_wire::{ConsumerProtocolSubscription, KString};
use semel_metadata::{ClusterImage, CoordinatorKind};
use semel_model::{
    CoordinatorEpoch, LeaderEpoch, Millis, Offset, PartitionIndex, ProducerEpoch, ProducerId, Timestamp,
    TopicId, TopicName,
};
use semel_rsm::{
    Ctx, Driver, Ended, Entry, Limits, Step, Stored, TimerOp,
    shard::sent::{Connection, Sent},
};

use crate::{
    Config, Error, Group, GroupId, InstanceId, MemberId, Reply, Request, Timer, Wait,
    classic::{
        heartbeat::Heartbeat,
        join::JoinGroup,
        leave::{LeaveGroup, Leaving},
        sync::SyncGroup,
    },
    groups::{delete::DeleteGroup, describe::DescribeGroup, list::ListGroups},
    offsets::{
        commit::{Committer, NewOffset, OffsetCommit},
        delete::OffsetDelete,
        fetch::OffsetFetch,
        transaction::{EndTransaction, TxnOffsetCommit, VerifyTransaction},
    },
};

pub(crate) const GROUP: &str = "g";

pub(crate) struct World {
    pub(crate) driver: Driver<Group, Token>,
    config: Arc<Config>,
    pub(crate) now: Timestamp,
    entropy: u128,
    timers: BTreeMap<Timer, Timestamp>,
    pub(crate) log: Vec<Entry>,
    image: ClusterImage,
    pub(crate) clients: BTreeMap<String, Client>,
    pub(crate) out: String,
    last_reply: Option<Reply>,
}

/// Who asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Token(pub(crate) String);

/// What a client knows.
#[derive(Clone, Debug, Default)]
pub(crate) struct Client {
    pub(crate) id: Option<MemberId>,
    pub(crate) instance: Option<InstanceId>,
    pub(crate) generation: i32,
    /// All members, if it leads.
    members: Vec<MemberId>,
    /// With what it last joined: it asks again with the same when it is given an id.
    join: Vec<String>,
}

impl World {
    pub(crate) fn new(config: Config) -> Self {
        let config = Arc::new(config);
        let mut world = Self {
            driver: Driver::new(Group::new(config.clone()), Limits { in_flight: 10, parked: 1000 }),
            config,
            now: Timestamp(1_000_000),
            entropy: 0,
            timers: BTreeMap::new(),
            log: Vec::new(),
            image: cluster(),
            clients: BTreeMap::new(),
            out: String::new(),
            last_reply: None,
        };
        world.activate();
        world
    }

    pub(crate) fn run(&mut self, script: &str) -> String {
        for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
            writeln!(self.out, "{line}").unwrap();
            self.line(line);
            self.check_log();
        }
        std::mem::take(&mut self.out)
    }

    /// Invariant: a new owner finds what this one has committed, whether it reads the log or a snapshot.
    pub(crate) fn check_log(&self) {
        let committed = self.driver.committed_state().snapshot();
        let replayed = replay(&self.config, &self.log);
        assert_eq!(replayed.snapshot(), committed, "the log gives another state");
        let mut restored = Group::new(self.config.clone());
        for record in &committed {
            let Some(record) = Group::decode(Group::encode(record)).unwrap() else { continue };
            semel_rsm::StateMachine::apply(&mut restored, &record);
        }
        assert_eq!(restored.snapshot(), committed, "a snapshot gives another state");
    }

    fn activate(&mut self) {
        self.driver.activate().unwrap();
        self.ask("", Request::Activated(self.image.clone().into()));
    }

    fn fail_over(&mut self) {
        let step = self.driver.fence();
        self.timers.clear();
        self.take(step);
        self.driver = Driver::new(replay(&self.config, &self.log), Limits { in_flight: 10, parked: 1000 });
        self.activate();
    }

    pub(crate) fn ask(&mut self, who: &str, request: Request) {
        self.entropy += 1;
        let ctx = Ctx { now: self.now, position: self.log.len() as u64, entropy: self.entropy };
        let (batch, mut step) = self.driver.handle(&ctx, request, Token(who.into()));
        if let Some(batch) = batch {
            let entries: Vec<Entry> = batch.records.iter().map(Group::encode).collect();
            self.log.extend(alike(entries));
            let number = batch.number;
            let later = self.driver.committed(number).unwrap();
            step.ended.extend(later.ended);
            step.timers.extend(later.timers);
        }
        self.take(step);
    }

    fn take(&mut self, step: Step<Group, Token>) {
        for timer in step.timers {
            match timer {
                TimerOp::Set(timer, after) => self.timers.insert(timer, self.now.plus(after)),
                TimerOp::Cancel(timer) => self.timers.remove(&timer),
            };
        }
        for (Token(who), ended) in step.ended {
            if who.is_empty() {
                self.last_reply = match ended {
                    Ended::Answered(Ok(reply)) => Some(reply),
                    _ => None,
                };
                continue;
            }
            let answer = match ended {
                Ended::Answered(Ok(Reply::Refused(error)) | Err(error)) => self.refused(&who, &error),
                Ended::Answered(Ok(reply)) => self.answered(&who, &reply),
                other => format!("{other:?}"),
            };
            writeln!(self.out, "  {who}: {answer}").unwrap();
        }
    }

    fn refused(&mut self, who: &str, error: &Error) -> String {
        if let Some(client) = self.clients.get_mut(who) {
            match error {
                Error::MemberIdRequired(id) => client.id = Some(id.clone()),
                Error::UnknownMemberId => client.id = None,
                _ => {}
            }
        }
        error.code().name().to_owned()
    }

    fn answered(&mut self, who: &str, reply: &Reply) -> String {
        let client = self.clients.entry(who.to_owned()).or_default();
        match reply {
            Reply::Joined(joined) => {
                client.id = Some(joined.member_id.clone());
                client.generation = joined.generation;
                client.members = joined.members.iter().map(|member| member.id.clone()).collect();
                let members =
                    joined.members.iter().map(|member| short(&member.id)).collect::<Vec<_>>().join(" ");
                let protocol = joined.protocol.as_deref().unwrap_or("-");
                let skip = if joined.skip_assignment { ", keep the assignment" } else { "" };
                let leader = short(&joined.leader);
                format!("generation {} {protocol}, leader {leader} [{members}]{skip}", joined.generation)
            }
            Reply::Synced(synced) => {
                let assignment = String::from_utf8(synced.assignment.to_vec()).unwrap();
                format!("assigned [{assignment}]")
            }
            Reply::Left(left) => results(&left.members),
            Reply::Partitions(each) => results(each),
            Reply::Fetched(fetched) => {
                let offsets = fetched.topics.iter().flat_map(|(topic, offsets)| {
                    offsets.iter().map(move |one| match &one.offset {
                        Ok(offset) => {
                            let offset = offset.as_ref().map_or(-1, |offset| offset.offset.0);
                            format!("{topic}-{}={offset}", one.partition)
                        }
                        Err(error) => format!("{topic}-{} {}", one.partition, error.code().name()),
                    })
                });
                format!("[{}]", offsets.collect::<Vec<_>>().join(" "))
            }
            Reply::Described(group) => {
                let members =
                    group.members.iter().map(|member| short(&member.id)).collect::<Vec<_>>().join(" ");
                let reason = group.rebalance_reason.split(' ').map(short).collect::<Vec<_>>().join(" ");
                format!(
                    "{} {:?} {:?} [{members}] because: {reason}",
                    group.state, group.protocol_type, group.protocol
                )
            }
            Reply::Listed(groups) => {
                let groups = groups
                    .iter()
                    .map(|group| format!("{} {} {}", group.group_id, group.group_type, group.state));
                format!("[{}]", groups.collect::<Vec<_>>().join(", "))
            }
            Reply::Done => "ok".to_owned(),
            other => format!("{other:?}"),
        }
    }

    pub(crate) fn wait(&mut self, millis: i64) {
        let end = self.now.plus(Millis(millis));
        while let Some((timer, at)) = pop_due(&mut self.timers, end) {
            self.now = at;
            self.ask("", Request::Fired(timer));
        }
        self.now = end;
    }

    pub(crate) fn line(&mut self, line: &str) {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words.as_slice() {
            ["wait", millis] => self.wait(millis.parse().unwrap()),
            ["fail", "over"] => self.fail_over(),
            ["topics", names @ ..] => self.topics(names),
            ["commit", rest @ ..] => {
                let committer = Committer { member_id: MemberId::from(""), instance_id: None, epoch: -1 };
                self.commit("admin", committer, rest);
            }
            ["txn", producer, epoch, who, rest @ ..] => self.txn_commit(producer, epoch, who, rest),
            [how @ ("commit-txn" | "abort-txn"), producer, epoch, rest @ ..] => {
                let request = EndTransaction {
                    last_abort: None,
                    producer_id: ProducerId(producer.parse().unwrap()),
                    producer_epoch: ProducerEpoch(value(epoch, "e=").unwrap().parse().unwrap()),
                    coordinator_epoch: CoordinatorEpoch(named(rest, "c=").map_or(0, |c| c.parse().unwrap())),
                    committed: *how == "commit-txn",
                    transaction_version: i32::from(rest.contains(&"v2")) * 2,
                    transaction_start: Timestamp(named(rest, "began=").map_or(0, |at| at.parse().unwrap())),
                };
                self.ask(how, Request::EndTransaction(request));
            }
            ["fetch", rest @ ..] => {
                let request = OffsetFetch {
                    group_id: GROUP.into(),
                    member: None,
                    topics: None,
                    require_stable: rest == ["stable"],
                };
                self.ask("fetch", Request::Fetch(request));
            }
            ["forget", rest @ ..] => {
                let partitions = rest.iter().map(|one| place(one)).collect();
                self.ask(
                    "forget",
                    Request::DeleteOffsets(OffsetDelete { group_id: GROUP.into(), partitions }),
                );
            }
            ["describe"] => {
                self.ask("describe", Request::Describe(DescribeGroup { group_id: GROUP.into() }));
            }
            ["list"] => self.ask("list", Request::List(ListGroups::default())),
            ["delete"] => self.ask("delete", Request::Delete(DeleteGroup { group_id: GROUP.into() })),
            [who, "forget"] => {
                self.clients.remove(*who);
            }
            [who, what, rest @ ..] => self.client(who, what, rest),
            _ => panic!("no such line: {line}"),
        }
    }

    fn client(&mut self, who: &str, what: &str, rest: &[&str]) {
        let client = self.clients.entry(who.to_owned()).or_default().clone();
        let member_id = client.id.clone().unwrap_or_else(|| MemberId::from("never-given"));
        let group_id = GroupId::from(GROUP);
        let instance_id = client.instance.clone();
        let generation =
            named(rest, "gen=").map_or(client.generation, |generation| generation.parse().unwrap());
        let request = match what {
            "join" => {
                let rest: Vec<&str> = if rest.is_empty() {
                    client.join.iter().map(String::as_str).collect()
                } else {
                    rest.to_vec()
                };
                let instance_id = named(&rest, "i=").map(InstanceId::from).or(instance_id);
                let known = self.clients.get_mut(who).unwrap();
                known.instance.clone_from(&instance_id);
                known.join = rest.iter().map(ToString::to_string).collect();
                let metadata = subscription(named(&rest, "sub=").unwrap_or("t"));
                let protocols = named(&rest, "speaks=").unwrap_or("range").split(',');
                Request::Join(JoinGroup {
                    group_id,
                    member_id: client.id,
                    instance_id,
                    client_id: who.into(),
                    client_host: "/127.0.0.1".into(),
                    session_timeout: Millis(
                        named(&rest, "session=").map_or(10_000, |ms| ms.parse().unwrap()),
                    ),
                    rebalance_timeout: Millis(4000),
                    protocol_type: "consumer".into(),
                    protocols: protocols.map(|name| (name.into(), metadata.clone())).collect(),
                    reason: None,
                    requires_known_member_id: !rest.contains(&"v3"),
                    supports_skip_assignment: rest.contains(&"v9"),
                })
            }
            "sync" => {
                let assignments =
                    rest.iter().filter_map(|one| one.split_once('=')).filter(|(who, _)| *who != "gen");
                let assignments = assignments.filter_map(|(who, partitions)| {
                    Some((self.clients.get(who)?.id.clone()?, Bytes::copy_from_slice(partitions.as_bytes())))
                });
                let mut assignments: Vec<_> = assignments.collect();
                if rest == ["all"] {
                    // Six partitions, dealt out among the members.
                    let count = client.members.len();
                    assignments.extend(client.members.iter().enumerate().map(|(at, id)| {
                        let mine: Vec<String> = (at..6).step_by(count).map(|one| one.to_string()).collect();
                        (id.clone(), Bytes::from(mine.join(",")))
                    }));
                }
                Request::Sync(SyncGroup {
                    group_id,
                    generation,
                    member_id,
                    instance_id,
                    protocol_type: None,
                    protocol: None,
                    assignments,
                })
            }
            "beat" => Request::Heartbeat(Heartbeat { group_id, generation, member_id, instance_id }),
            "leave" => {
                let leaving = Leaving { member_id: client.id, instance_id, reason: None };
                Request::Leave(LeaveGroup { group_id, members: vec![leaving] })
            }
            "hangs-up" => Request::Abandoned(Wait::Join(group_id, self.only_new_member())),
            "commit" => {
                let committer = Committer { member_id, instance_id, epoch: generation };
                return self.commit(who, committer, rest);
            }
            _ => panic!("no client can {what}"),
        };
        self.ask(who, request);
    }

    fn only_new_member(&self) -> MemberId {
        let Some(crate::GroupState::Classic(group)) = self.driver.latest_state().groups.get(GROUP) else {
            panic!("no group")
        };
        group.members.iter().find(|member| member.is_new).unwrap().id.clone()
    }

    fn commit(&mut self, who: &str, committer: Committer, rest: &[&str]) {
        let retention = named(rest, "keep=").map(|ms| Millis(ms.parse().unwrap()));
        let request = OffsetCommit {
            forward_only: rest.contains(&"forward"),
            retention,
            ..offset_commit(GROUP, committer, new_offsets(rest))
        };
        self.ask(who, Request::Commit(request));
    }

    fn txn_commit(&mut self, producer: &str, epoch: &str, who: &str, rest: &[&str]) {
        let producer_id = ProducerId(producer.parse().unwrap());
        let producer_epoch = ProducerEpoch(value(epoch, "e=").unwrap().parse().unwrap());
        let client = self.clients.get(who).cloned().unwrap_or(Client { generation: -1, ..Client::default() });
        let member_id =
            named(rest, "id=").map(MemberId::from).or(client.id).unwrap_or_else(|| MemberId::from(""));
        let instance_id = named(rest, "i=").map(InstanceId::from).or(client.instance);
        let generation =
            named(rest, "gen=").map_or(client.generation, |generation| generation.parse().unwrap());
        self.ask("", Request::VerifyTransaction(VerifyTransaction { producer_id, producer_epoch }));
        // The transaction's coordinator says yes; unless it is late, nothing happens until the offsets arrive.
        let verification = match self.last_reply {
            Some(Reply::Verify(verification)) => verification,
            _ => None,
        };
        if rest.contains(&"late") {
            self.line(&format!("abort-txn {producer} {epoch}"));
        }
        if rest.contains(&"early") {
            self.line(&format!("commit-txn {producer} {epoch} v2 c=3"));
        }
        // `sent=2.5`: the fifth request of the second connection.
        let sent = named(rest, "sent=").and_then(|sent| sent.split_once('.')).map(|(number, request)| {
            let (broker, broker_epoch) = (semel_model::BrokerId(1), semel_model::BrokerEpoch(1));
            let connection = Connection { broker, broker_epoch, number: number.parse().unwrap() };
            Sent { connection, request: request.parse().unwrap() }
        });
        let request = TxnOffsetCommit {
            sent,
            group_id: GROUP.into(),
            producer_id,
            producer_epoch,
            verification,
            committer: Committer { member_id, instance_id, epoch: generation },
            offsets: new_offsets(rest),
        };
        self.ask("txn", Request::TxnCommit(request));
    }

    fn topics(&mut self, names: &[&str]) {
        let is_gone = |name: &TopicName| !name.is_internal() && !names.contains(&name.as_str());
        let gone: Vec<TopicId> =
            self.image.topics().filter(|topic| is_gone(&topic.name)).map(|topic| topic.id).collect();
        let mut index = self.image.index().next();
        for topic_id in gone {
            self.image.apply(index, &semel_metadata::Record::TopicRemoved { id: topic_id });
            index = index.next();
        }
        for name in names {
            if self.image.topic_by_name(name).is_none() {
                self.entropy += 1;
                let id = TopicId::from_bytes((1_000 + self.entropy).to_be_bytes());
                let name = TopicName::new(name).unwrap();
                self.image.apply(index, &semel_metadata::Record::TopicCreated { id, name });
                index = index.next();
            }
        }
        self.ask("", Request::Metadata(self.image.clone().into()));
    }
}

/// The state that a new owner reads from `log`.
fn replay(config: &Arc<Config>, log: &[Entry]) -> Group {
    let mut group = Group::new(config.clone());
    for record in log.iter().filter_map(|entry| Group::decode(entry.clone()).unwrap()) {
        semel_rsm::StateMachine::apply(&mut group, &record);
    }
    group
}

/// Removes the earliest timer, if it is due by `end`.
fn pop_due(timers: &mut BTreeMap<Timer, Timestamp>, end: Timestamp) -> Option<(Timer, Timestamp)> {
    let timer = timers.iter().filter(|(_, at)| **at <= end).min_by_key(|(_, at)| **at)?.0.clone();
    timers.remove_entry(&timer)
}

/// The commands of a transcript, without the answers that are indented below them.
pub(crate) fn script_of(transcript: &Expect) -> String {
    let indent = |line: &str| line.len() - line.trim_start().len();
    let lines = transcript.data().lines().filter(|line| !line.trim().is_empty());
    let margin = lines.clone().map(indent).min().unwrap();
    lines.filter(|line| indent(line) == margin).map(str::trim).collect::<Vec<_>>().join("\n")
}

/// A cluster with the topic that every shard of groups is a partition of.
pub(crate) fn cluster() -> ClusterImage {
    let mut image = ClusterImage::new();
    let name = TopicName::new(CoordinatorKind::Group.topic()).unwrap();
    let id = TopicId::from_bytes([9; 16]);
    image.apply(image.index().next(), &semel_metadata::Record::TopicCreated { id, name });
    image
}

/// What the runtime relies on: one batch is of one kind.
fn alike(entries: Vec<Entry>) -> Vec<Entry> {
    let stored: Vec<Entry> = entries.into_iter().filter(|entry| *entry != Entry::Soft).collect();
    let kind = |entry: &Entry| match entry {
        Entry::Soft => (0, ProducerId::NONE, ProducerEpoch::NONE),
        Entry::Plain { .. } => (1, ProducerId::NONE, ProducerEpoch::NONE),
        Entry::InTransaction { producer_id, producer_epoch, .. } => (2, *producer_id, *producer_epoch),
        Entry::Marker { producer_id, producer_epoch, .. } => (3, *producer_id, *producer_epoch),
    };
    assert!(stored.windows(2).all(|pair| kind(&pair[0]) == kind(&pair[1]) && kind(&pair[0]).0 != 3));
    stored
}

/// A member id without its random part.
fn short(id: &str) -> &str {
    id.split_once('-').map_or(id, |(stem, _)| stem)
}

fn results(each: &[Result<(), Error>]) -> String {
    let each = each.iter().map(|one| one.as_ref().map_or_else(|error| error.code().name(), |()| "ok"));
    each.collect::<Vec<_>>().join(" ")
}

fn value<'a>(word: &'a str, name: &str) -> Option<&'a str> {
    word.strip_prefix(name)
}

fn named<'a>(words: &[&'a str], name: &str) -> Option<&'a str> {
    words.iter().find_map(|word| value(word, name))
}

/// `t-0`
fn place(word: &str) -> (Arc<str>, PartitionIndex) {
    let (topic, partition) = word.split_once('-').unwrap();
    (topic.into(), PartitionIndex(partition.parse().unwrap()))
}

/// An OffsetCommit with the default retention.
pub(crate) fn offset_commit(group: &str, committer: Committer, offsets: Vec<NewOffset>) -> OffsetCommit {
    let group_id = group.into();
    OffsetCommit { group_id, committer, forward_only: false, knows_epochs: true, retention: None, offsets }
}

/// The offsets among `words`, written as `t-0=5`.
pub(crate) fn new_offsets(words: &[&str]) -> Vec<NewOffset> {
    let offsets = words.iter().filter_map(|word| word.split_once('=')).filter(|(key, _)| key.contains('-'));
    let offsets = offsets.map(|(key, offset)| {
        let (topic, partition) = place(key);
        let offset = Offset(offset.parse().unwrap());
        let leader_epoch = LeaderEpoch(if words.contains(&"copy") { -2 } else { 0 });
        NewOffset { topic, partition, offset, leader_epoch, metadata: "".into() }
    });
    offsets.collect()
}

fn subscription(topics: &str) -> Bytes {
    let topics = topics.split(',').map(|topic| KString::from_utf8(topic.as_bytes().to_vec().into()).unwrap());
    let subscription = ConsumerProtocolSubscription { topics: topics.collect(), ..Default::default() };
    subscription.to_bytes(1).unwrap()
}
