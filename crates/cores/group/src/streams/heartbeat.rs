//! StreamsGroupHeartbeat: how members join, hear of their tasks, acknowledge what they gave up, and leave.

use std::{collections::BTreeMap, sync::Arc};

use semel_metadata::config::STREAMS_INITIAL_DELAY;
use semel_model::Millis;
use semel_rsm::{Ctx, Outcome};

use super::{Change, Current, Late, Member, Reply, StreamsGroup, Tasks, Topology, layout, turn::Turn};
use crate::{
    config::own_number,
    consumer::{AWAY, MemberState, heartbeat::WAITING_INTERVAL},
    error::Error,
    ids::{GroupId, InstanceId, MemberId, fingerprint},
    machine::{Group, GroupState, Reply as GroupReply},
};

/// A member's sign of life. `None` fields: as in its last heartbeat.
#[derive(Clone, Debug, PartialEq)]
pub struct Heartbeat {
    /// Which group.
    pub group_id: GroupId,
    /// Drawn by the member.
    pub member_id: MemberId,
    /// 0 joins, -1 leaves, -2 leaves for a while (static members); else what was last answered.
    pub epoch: i32,
    /// Of the endpoints that it was last told.
    pub endpoints_epoch: i32,
    /// Of a static member.
    pub instance_id: Option<InstanceId>,
    /// Where it runs.
    pub rack_id: Option<Arc<str>>,
    /// How long it may take to give tasks up. Needed to join.
    pub rebalance_timeout: Option<Millis>,
    /// Needed to join, and only then.
    pub topology: Option<Arc<Topology>>,
    /// What it works on. Needed, and empty, to join.
    pub owned: Option<Tasks>,
    /// The same for all members of one running application.
    pub process_id: Option<Arc<str>>,
    /// Where it answers interactive queries.
    pub endpoint: Option<(Arc<str>, u16)>,
    /// What it says of where it runs.
    pub tags: Option<BTreeMap<Arc<str>, Arc<str>>>,
    /// Every member is to stop.
    pub shutdown: bool,
    /// As the client names itself.
    pub client_id: Arc<str>,
    /// The client's address.
    pub client_host: Arc<str>,
}

/// What a member is to know.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Beaten {
    /// To be sent with the next heartbeat.
    pub epoch: i32,
    /// After which it should come.
    pub interval: Millis,
    /// What keeps the group from working, each also in words.
    pub statuses: Vec<(Status, String)>,
    /// What it is to work on; `None`: no news.
    pub tasks: Option<Tasks>,
    /// To be sent with the next heartbeat.
    pub endpoints_epoch: i32,
    /// Who has which state; `None`: no news.
    pub endpoints: Option<Vec<Endpoint>>,
    /// `streams.acceptable.recovery.lag`, in records.
    pub acceptable_recovery_lag: i64,
    /// `streams.task.offset.interval.ms`.
    pub task_offset_interval: Millis,
}

/// What keeps a group from working, by Kafka's codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// Somebody has to create them.
    MissingSourceTopics = 1,
    /// Topics that are joined differ, or an internal one has another number of partitions than it needs.
    IncorrectlyPartitionedTopics = 2,
    /// The broker is to create them.
    MissingInternalTopics = 3,
    /// A member has asked that all stop.
    ShutdownApplication = 4,
    /// The first members wait for more, or the last assignment is too recent.
    AssignmentDelayed = 5,
    /// The member lacks some of `streams.rack.aware.assignment.tags`. Only clients from version 1 on know this code.
    MissingClientTags = 6,
}

/// A process that answers interactive queries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// Host and port.
    pub address: (Arc<str>, u16),
    /// What its active tasks read, by topic.
    pub active: Vec<(Arc<str>, Vec<i32>)>,
    /// The same of its standby tasks.
    pub standby: Vec<(Arc<str>, Vec<i32>)>,
}

impl Group {
    pub(super) fn streams_heartbeat(&self, ctx: &Ctx, request: &Heartbeat) -> Result<Outcome<Self>, Error> {
        request.check()?;
        let (group_id, id) = (&request.group_id, &request.member_id);
        let group = match self.groups.get(group_id) {
            None if request.epoch == 0 => StreamsGroup::default(),
            Some(other @ (GroupState::Classic(_) | GroupState::Consumer(_)))
                if request.epoch == 0 && !other.has_members() =>
            {
                return self.replacing(group_id, other, |shard| shard.streams_heartbeat(ctx, request));
            }
            Some(_) | None => self.streams_group(group_id)?.clone(),
        };
        let mut turn = Turn::new(ctx, self, group_id, group);
        let before = if request.epoch == 0 { turn.admit(request)? } else { turn.group.find(request)? };
        if request.shutdown && turn.group.soft.shutdown_by.is_none() {
            turn.note(|soft| soft.shutdown_by = Some(id.clone()));
        }
        if request.epoch < 0 {
            turn.leave(id, &before, request.epoch);
            let beaten = Beaten { epoch: request.epoch, ..self.streams_settings(group_id) };
            return Ok(turn.finish(GroupReply::Streams(Reply::Heartbeat(Box::new(beaten)))));
        }
        let reason = turn.describe_itself(request);
        turn.look_at_topics(reason);
        if request.epoch == 0 {
            turn.check_size()?;
        }
        turn.assign();
        turn.reconcile(id, request.owned.as_ref());
        let config = self.config.streams.members.of(self.image.group_configs(group_id));
        turn.watch(id, Late::Session, Some(config.session_timeout));

        let after = turn.group.currents.get(id).cloned().unwrap_or_default();
        // Nobody reads the response to a heartbeat that arrives after its member has retried it. If the epoch stays, no later
        // heartbeat shows that, so new tasks are repeated until the member reports them.
        let has_gained =
            after.epoch == before.epoch && !after.is_revoking() && after.assigned != before.assigned;
        let is_unacknowledged = (has_gained || turn.group.soft.unacknowledged.contains(id))
            && request.owned.as_ref() != Some(&after.assigned);
        turn.set_unacknowledged(id, is_unacknowledged);

        let group = &turn.group;
        let mut statuses = group.statuses();
        statuses.extend(turn.missing_tags(id));
        let has = |wanted| statuses.iter().any(|(status, _)| *status == wanted);
        let interval = self.interval_among(group.members.len(), &config);
        let interval = if has(Status::MissingSourceTopics) {
            // Kafka Streams gives up after two of them.
            config.heartbeat_interval
        } else if has(Status::AssignmentDelayed)
            || has(Status::MissingInternalTopics)
            || after.state == MemberState::UnreleasedPartitions
        {
            WAITING_INTERVAL.min(interval)
        } else {
            interval
        };
        // After a failure a member says what it has: the last answer may not have arrived.
        let is_news = request.epoch != before.epoch
            || after.assigned != before.assigned
            || request.owned.as_ref().is_some_and(|owned| *owned != after.assigned)
            || is_unacknowledged
            || request.epoch == 0;
        let endpoints_epoch = group.endpoints_epoch();
        let beaten = Beaten {
            epoch: after.epoch,
            interval,
            statuses,
            tasks: is_news.then(|| after.assigned.clone()),
            endpoints_epoch,
            endpoints: (endpoints_epoch != request.endpoints_epoch).then(|| group.endpoints()),
            ..self.streams_settings(group_id)
        };
        Ok(turn.finish(GroupReply::Streams(Reply::Heartbeat(Box::new(beaten)))))
    }

    /// A response with nothing but the settings that members act on.
    fn streams_settings(&self, group_id: &GroupId) -> Beaten {
        let (config, own) = (&self.config.streams, self.image.group_configs(group_id));
        Beaten {
            acceptable_recovery_lag: config.acceptable_recovery_lag_of(own),
            task_offset_interval: config.task_offset_interval_of(own),
            ..Beaten::default()
        }
    }
}

impl Heartbeat {
    fn check(&self) -> Result<(), Error> {
        let why = match self.epoch {
            _ if self.group_id.is_empty() => "GroupId can't be empty.",
            _ if self.member_id.is_empty() => "MemberId can't be empty.",
            _ if self.instance_id.as_deref() == Some("") => "InstanceId can't be empty.",
            _ if self.rack_id.as_deref() == Some("") => "RackId can't be empty.",
            0 if self.rebalance_timeout.is_none() => "RebalanceTimeoutMs must be provided in first request.",
            0 if self.owned.as_ref().is_none_or(|owned| !owned.is_empty()) => {
                "Tasks must be empty when (re-)joining."
            }
            0 => match &self.topology {
                Some(topology) => return layout::check(topology),
                None => "Topology must be non-null when (re-)joining.",
            },
            _ if self.topology.is_some() => "Topology can only be provided when (re-)joining.",
            AWAY if self.instance_id.is_none() => "InstanceId can't be null.",
            ..AWAY => "MemberEpoch is invalid.",
            _ => return Ok(()),
        };
        Err(Error::InvalidRequest(why.to_owned()))
    }
}

impl Turn<'_> {
    /// Takes a member in that joins; gives what it had.
    fn admit(&mut self, request: &Heartbeat) -> Result<Arc<Current>, Error> {
        let (id, config) = (&request.member_id, &self.shard.config.streams);
        if self.group.is_empty() {
            let own = own_number(self.shard.image.group_configs(self.id), STREAMS_INITIAL_DELAY);
            let delay = (self.ctx.now, self.ctx.now.plus(own.map_or(config.initial_delay, Millis)));
            self.note(|soft| (soft.initial_delay, soft.shutdown_by) = (Some(delay), None));
        }
        // Members need an epoch above 0 also before the first assignment.
        if self.group.target_epoch == 0 {
            self.push(Change::TargetEpoch(Some(1)));
        }
        if self.group.topology != request.topology {
            if self.group.members.keys().any(|other| other != id) {
                let why =
                    "the group's members run a different topology: stop them all before this member starts";
                return Err(Error::StreamsInvalidTopologyEpoch(why.to_owned()));
            }
            self.push(Change::Topology(request.topology.clone()));
            // A newcomer raises the epoch anyway.
            if self.group.members.contains_key(id) {
                self.bump(format!("{id} provided a topology"));
            }
        }
        match self.group.holder(request).filter(|earlier| *earlier != id).cloned() {
            Some(earlier) => {
                let current = self.group.currents.get(&earlier).filter(|current| current.epoch == AWAY);
                let instance_id = request.instance_id.as_deref().unwrap_or_default();
                let current = current.ok_or_else(|| Error::UnreleasedInstanceId(instance_id.to_owned()))?;
                let current = Current { epoch: 0, previous_epoch: 0, ..(**current).clone() };
                let (member, target) =
                    (self.group.members.get(&earlier).cloned(), self.group.targets.get(&earlier).cloned());
                self.remove(&earlier);
                self.push(Change::Member(id.clone(), member));
                self.push(Change::Target(id.clone(), target));
                self.push(Change::Current(id.clone(), Some(Arc::new(current))));
            }
            None if self.group.members.contains_key(id) => {}
            None if self.group.members.len() >= config.members.max_size => {
                return Err(Error::GroupMaxSizeReached);
            }
            None => {}
        }
        Ok(self.group.currents.get(id).cloned().unwrap_or_default())
    }

    fn leave(&mut self, id: &MemberId, current: &Current, epoch: i32) {
        if epoch == AWAY {
            // What it has waits for it, and its session goes on. It has closed: nothing is left to give up.
            let away = current.at(AWAY, MemberState::Stable, current.assigned.clone(), Tasks::default());
            self.push(Change::Current(id.clone(), Some(Arc::new(away))));
        } else {
            self.remove(id);
            self.bump(format!("{id} left"));
        }
    }

    /// Takes over what the request says of the member; why the group must be assigned anew, if it must.
    fn describe_itself(&mut self, request: &Heartbeat) -> Option<String> {
        let id = &request.member_id;
        let earlier = self.group.members.get(id).cloned();
        let known = earlier.as_deref().cloned().unwrap_or_default();
        let member = Member {
            instance_id: request.instance_id.clone().or(known.instance_id),
            rack_id: request.rack_id.clone().or(known.rack_id),
            client_id: request.client_id.clone(),
            client_host: request.client_host.clone(),
            rebalance_timeout: request.rebalance_timeout.unwrap_or(known.rebalance_timeout),
            topology_epoch: request.topology.as_ref().map_or(known.topology_epoch, |topology| topology.epoch),
            process_id: request.process_id.clone().unwrap_or(known.process_id),
            endpoint: request.endpoint.clone().or(known.endpoint.filter(|_| request.epoch != 0)),
            tags: request.tags.clone().unwrap_or(known.tags),
        };
        let reason = match earlier {
            Some(earlier) if *earlier == member => return None,
            Some(earlier)
                if self.rack_tags().iter().any(|tag| earlier.tags.get(*tag) != member.tags.get(*tag)) =>
            {
                Some(format!("{id} changed its tags"))
            }
            Some(earlier) if earlier.process_id == member.process_id => None,
            Some(_) => Some(format!("{id} runs in another process")),
            None => Some(format!("{id} joined")),
        };
        self.push(Change::Member(id.clone(), Some(Arc::new(member))));
        reason
    }

    fn missing_tags(&self, id: &MemberId) -> Option<(Status, String)> {
        let (member, mut tags) = (self.group.members.get(id)?, self.rack_tags());
        tags.retain(|tag| !member.tags.contains_key(*tag));
        let why = || {
            format!(
                "Standby tasks are spread by tags that this client does not have: set client.tag.{}.",
                tags.join(", client.tag.")
            )
        };
        (!tags.is_empty()).then(|| (Status::MissingClientTags, why()))
    }
}

impl StreamsGroup {
    /// Who has the request's instance id.
    fn holder(&self, request: &Heartbeat) -> Option<&MemberId> {
        let instance_id = request.instance_id.as_ref()?;
        let mut members = self.members.iter();
        members.find(|(_, member)| member.instance_id.as_ref() == Some(instance_id)).map(|(id, _)| id)
    }

    /// What a member has. Errors: who may not go on under this name and epoch.
    fn find(&self, request: &Heartbeat) -> Result<Arc<Current>, Error> {
        if self.holder(request).is_some_and(|holder| *holder != request.member_id) {
            return Err(Error::FencedInstanceId);
        }
        let current = self.currents.get(&request.member_id).ok_or(Error::UnknownMemberId)?;
        // The answer that raised the epoch was lost. What the member has must still be its own.
        let has_its_own =
            |owned: &Tasks| owned.only(|task, as_active| !current.has(task, as_active)).is_empty();
        let missed_one = request.epoch == current.previous_epoch
            && request.epoch < current.epoch
            && request.owned.as_ref().is_some_and(has_its_own);
        if request.epoch < 0 || request.epoch == current.epoch || missed_one {
            return Ok(current.clone());
        }
        Err(Error::FencedMemberEpoch { kind: "streams", sent: request.epoch, known: current.epoch })
    }

    fn statuses(&self) -> Vec<(Status, String)> {
        let trouble = self.soft.layout.as_ref().and_then(|layout| layout.trouble.clone());
        let shutdown = self.soft.shutdown_by.as_ref().map(|id| {
            (
                Status::ShutdownApplication,
                format!("Member {id} has requested that the application shut down."),
            )
        });
        let delay = (self.epoch.epoch > self.target_epoch)
            .then(|| (Status::AssignmentDelayed, "Waiting for more members to join.".to_owned()));
        trouble.into_iter().chain(shutdown).chain(delay).collect()
    }

    /// Members that answer interactive queries.
    fn reachable(&self) -> impl Iterator<Item = (&(Arc<str>, u16), &Current)> {
        self.members
            .iter()
            .filter_map(|(id, member)| Some((member.endpoint.as_ref()?, &**self.currents.get(id)?)))
    }

    /// Follows from what is stored, so that it is the same after a change of the shard's owner. Within an epoch a member's tasks
    /// only grow, or only shrink.
    fn endpoints_epoch(&self) -> i32 {
        if self.reachable().next().is_none() {
            return 0;
        }
        let bytes = self.reachable().flat_map(|((host, port), current)| {
            let Tasks { active, standby } = &current.assigned;
            let numbers = [i64::from(*port), current.epoch.into(), active.len() as i64, standby.len() as i64];
            host.bytes().chain(numbers.into_iter().flat_map(i64::to_be_bytes))
        });
        (fingerprint(bytes) as i32) & i32::MAX
    }

    fn endpoints(&self) -> Vec<Endpoint> {
        let (Some(topology), Some(layout)) = (&self.topology, &self.soft.layout) else { return Vec::new() };
        // The members of a process share an address, and clients before 4.4 keep only the last entry for each.
        let mut by_address = BTreeMap::<_, Tasks>::new();
        for (address, current) in self.reachable() {
            let tasks = by_address.entry(address).or_default();
            tasks.active.extend(current.assigned.active.iter().cloned());
            tasks.standby.extend(current.assigned.standby.iter().cloned());
        }
        let all = by_address.into_iter().map(|(address, tasks)| Endpoint {
            address: address.clone(),
            active: layout.read_by(topology, &tasks.active),
            standby: layout.read_by(topology, &tasks.standby),
        });
        all.collect()
    }
}
