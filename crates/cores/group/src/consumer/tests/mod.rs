//! A shard and clients that follow KIP-848, for scripts and properties.

mod classic_members;
mod migration;
mod properties;
mod scripts;

use std::{collections::BTreeMap, sync::Arc};

use semel_model::{Millis, TopicPartition};
use semel_rsm::Entry;

use super::{
    AWAY, ConsumerGroup,
    assignor::Partitions,
    heartbeat::{Beaten, Heartbeat},
};
use crate::{
    Config, Error, GroupState, InstanceId, MemberId, Reply, Request,
    consumer::{Reply as ConsumerReply, Request as ConsumerRequest},
    testing::{GROUP, shard::Shard},
};

impl Shard {
    fn group(&self) -> Option<&ConsumerGroup> {
        match self.driver.latest_state().groups.get(GROUP)? {
            GroupState::Consumer(group) => Some(group),
            GroupState::Classic(_) | GroupState::Streams(_) | GroupState::Share(_) => None,
        }
    }

    /// `t-0`, in order.
    fn names(&self, partitions: &Partitions) -> String {
        let mut names: Vec<String> = partitions
            .iter()
            .map(|of| {
                let name = self.image.topic(of.topic).map_or("gone", |topic| topic.name.as_str());
                format!("{name}-{}", of.partition)
            })
            .collect();
        names.sort();
        names.join(" ")
    }

    /// Invariant: nobody has what another has or has not given up; the index of owners says the same.
    fn check_owners(&self) {
        let Some(group) = self.group() else { return };
        let mut owners = BTreeMap::new();
        for (id, current) in &group.currents {
            for of in current.all() {
                assert_eq!(owners.insert(*of, id.clone()), None, "{of} has two owners");
            }
        }
        assert!(owners.iter().eq(group.owners.iter()), "the index of owners is wrong");
    }
}

/// A consumer that does what KIP-848 asks of it.
#[derive(Clone, Debug)]
struct Client {
    id: MemberId,
    instance_id: Option<InstanceId>,
    epoch: i32,
    topics: Vec<Arc<str>>,
    regex: Option<Arc<str>>,
    assignor: Option<Arc<str>>,
    /// It reads these now.
    works_on: Partitions,
    /// It was told to read these.
    assigned: Partitions,
    /// It was told what to read, and has not done so yet.
    is_told: bool,
    /// It has done what it was told, and is to say so.
    has_changed: bool,
    /// Its last answer was lost, or it begins: it says everything.
    says_all: bool,
}

impl Client {
    fn new(id: &str) -> Self {
        Self {
            id: id.into(),
            instance_id: None,
            epoch: 0,
            topics: Vec::new(),
            regex: None,
            assignor: None,
            works_on: Partitions::new(),
            assigned: Partitions::new(),
            is_told: false,
            has_changed: false,
            says_all: true,
        }
    }

    fn heartbeat(&mut self) -> Heartbeat {
        if self.says_all || self.has_changed {
            // Who says what it works on must not begin with anything else until it is answered.
            self.assigned.clone_from(&self.works_on);
        }
        let owned = self.works_on.iter().map(|of| (of.topic, vec![of.partition.0])).collect();
        Heartbeat {
            group_id: GROUP.into(),
            member_id: Some(self.id.clone()),
            epoch: self.epoch,
            instance_id: self.instance_id.clone(),
            rack_id: None,
            rebalance_timeout: self.says_all.then_some(Millis(10_000)),
            topics: self.says_all.then(|| self.topics.clone()),
            regex: self.regex.clone().filter(|_| self.says_all),
            assignor: self.assignor.clone().filter(|_| self.says_all),
            owned: (self.says_all || self.has_changed).then_some(owned),
            client_id: "c".into(),
            client_host: "/127.0.0.1".into(),
            viewer: semel_metadata::access::Viewer::Node,
        }
    }

    fn beat(&mut self, shard: &mut Shard) -> Result<Beaten, Error> {
        let result = shard.ask(Request::Consumer(ConsumerRequest::Heartbeat(self.heartbeat())));
        match result {
            Ok(Reply::Consumer(ConsumerReply::Heartbeat(beaten))) => {
                (self.epoch, self.says_all, self.has_changed) = (beaten.epoch, false, false);
                if let Some(assignment) = &beaten.assignment {
                    self.assigned.clone_from(assignment);
                    self.is_told = true;
                }
                Ok(beaten)
            }
            Ok(other) => panic!("{other:?}"),
            Err(error) => {
                if let Error::FencedMemberEpoch { .. } | Error::UnknownMemberId = error {
                    self.start_over();
                }
                Err(error)
            }
        }
    }

    /// The coordinator answers, and nobody hears it.
    fn beat_unheard(&mut self, shard: &mut Shard) {
        let _ = shard.ask(Request::Consumer(ConsumerRequest::Heartbeat(self.heartbeat())));
        self.says_all = true;
    }

    fn start_over(&mut self) {
        (self.epoch, self.says_all) = (0, true);
        self.works_on.clear();
        self.assigned.clear();
    }

    /// Gives up what it is no longer to read, and begins with what is new.
    fn reconcile(&mut self) {
        self.works_on.clone_from(&self.assigned);
        self.has_changed |= std::mem::take(&mut self.is_told);
    }

    fn leave(&mut self, shard: &mut Shard, for_good: bool) -> Result<Beaten, Error> {
        let epoch = if for_good { -1 } else { AWAY };
        let request = Heartbeat { epoch, ..self.heartbeat() };
        self.start_over();
        match shard.ask(Request::Consumer(ConsumerRequest::Heartbeat(request)))? {
            Reply::Consumer(ConsumerReply::Heartbeat(beaten)) => Ok(beaten),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_group_with_too_many_subscriptions_keeps_its_members_and_takes_no_more() {
    let mut shard = Shard::new(Config::default());
    let topics: Vec<Arc<str>> =
        (0..crate::bounds::ASSIGNMENT_PAIRS_MAX / 2).map(|n| format!("{n:05}").into()).collect();
    let [mut a, mut b, mut c] =
        ["a", "b", "c"].map(|id| Client { topics: topics.clone(), ..Client::new(id) });
    assert!(a.beat(&mut shard).is_ok() && b.beat(&mut shard).is_ok());
    assert_eq!(c.beat(&mut shard).err(), Some(Error::GroupMaxSizeReached));
    assert!(a.beat(&mut shard).is_ok());
}
