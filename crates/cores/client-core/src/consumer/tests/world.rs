//! Consumers, their users, a network that can't be relied on, a partition leader and a coordinator, in virtual time.

use std::collections::{BTreeMap, BTreeSet};

use semel_model::{LeaderEpoch, ProducerEpoch, ProducerId, Sequence};
use semel_record::{BatchBuilder, EndTransactionMarker, Outcome, control::end_txn_marker};

use super::{
    coordinator::{Caller, Coordinator},
    *,
};

/// What is on its way, by when it arrives.
enum Event {
    ToCluster(Caller, Request),
    ToConsumer(Caller, Result<Response, Refused>),
    /// The consumer's wait for an answer is over.
    GivenUp(Caller),
    /// The user is done with what it has.
    Done(usize, u32),
}

pub(super) struct Life {
    pub(super) consumer: Consumer,
    life: u32,
    is_busy: bool,
    /// How long it handles what a poll gives.
    pub(super) handling: Millis,
    /// Requests that may still be answered, so that a lost answer ends as one.
    open: BTreeSet<RequestId>,
    pub(super) closed: bool,
    pub(super) errors: Vec<Error>,
    /// What its user asked to be committed and has heard nothing of yet.
    promised: BTreeMap<CommitId, BTreeMap<TopicPartition, Offset>>,
}

#[derive(Default)]
struct Log {
    /// Encoded, by base offset.
    batches: Vec<(Offset, Bytes)>,
    aborted: Vec<Aborted>,
    end: i64,
    visible: BTreeSet<Offset>,
}

impl Log {
    fn end(&self) -> Offset {
        Offset(self.end)
    }
}

pub(super) struct World {
    pub(super) now: Timestamp,
    random: Random,
    coordinator: Coordinator,
    logs: BTreeMap<TopicPartition, Log>,
    events: BTreeMap<(Timestamp, u64), Event>,
    scheduled: u64,
    pub(super) members: BTreeMap<usize, Life>,
    lives: u32,
    /// Of a hundred answers so many are lost, late or doubled.
    pub(super) trouble: u64,
    handed: BTreeMap<TopicPartition, BTreeSet<Offset>>,
    committed: BTreeMap<TopicPartition, Offset>,
    /// Where users went back to. Each is a reason for the group's position to go back once.
    sought: BTreeMap<TopicPartition, Vec<Offset>>,
    /// Fetches that wait for something to read.
    polls: BTreeMap<Caller, Request>,
    pub(super) config: Config,
}

impl World {
    pub(super) fn new(seed: u64, config: Config, topics: &[(&str, i32)]) -> Self {
        let mut world = Self {
            now: Timestamp(1000),
            random: Random::new(seed),
            coordinator: Coordinator::new(topics),
            logs: BTreeMap::new(),
            events: BTreeMap::new(),
            scheduled: 0,
            members: BTreeMap::new(),
            lives: 0,
            trouble: 0,
            handed: BTreeMap::new(),
            committed: BTreeMap::new(),
            sought: BTreeMap::new(),
            polls: BTreeMap::new(),
            config,
        };
        world.write(30);
        world
    }

    fn partitions(&self) -> Vec<TopicPartition> {
        let topics = self.coordinator.topics();
        let each = topics
            .iter()
            .flat_map(|(topic, count)| (0..*count).map(|at| TopicPartition::new(topic.clone(), at)));
        each.collect()
    }

    /// Appends about so many records to each partition: in batches, with gaps as compaction leaves them, some in transactions
    /// that are aborted.
    pub(super) fn write(&mut self, count: u64) {
        for of in self.partitions() {
            let mut left = count;
            while left > 0 {
                let size = 1 + self.random.draw() % 5;
                left = left.saturating_sub(size);
                let aborts = self.random.draw().is_multiple_of(4);
                let log = self.logs.entry(of.clone()).or_default();
                let base = log.end();
                let mut builder = BatchBuilder::new().stamp(base, LeaderEpoch(0));
                if aborts {
                    builder = builder.producer(ProducerId(7), ProducerEpoch(0), Sequence(0)).transactional();
                    log.aborted.push(Aborted { producer_id: ProducerId(7), first_offset: base });
                }
                for at in 0..size {
                    builder.push(Timestamp(1), None, Some(b"value"), &[]);
                    if !aborts {
                        log.visible.insert(base.plus(at as i64));
                    }
                }
                log.batches.push((base, builder.build().unwrap().bytes));
                log.end += size as i64;
                if aborts {
                    let marker = EndTransactionMarker {
                        outcome: Outcome::Abort,
                        coordinator_epoch: semel_model::CoordinatorEpoch(0),
                    };
                    let (base, epoch) = (log.end(), ProducerEpoch(0));
                    let batch = end_txn_marker(marker, ProducerId(7), epoch, Timestamp(1));
                    log.batches.push((base, batch.stamped(base, LeaderEpoch(0)).bytes));
                    log.end += 1;
                }
            }
        }
        self.wake_polls();
    }

    pub(super) fn add_partition(&mut self, topic: &str) {
        self.coordinator.add_partition(self.now, topic);
        self.deliver_answers();
        self.write(5);
    }

    pub(super) fn fail_over(&mut self) {
        self.coordinator.fail_over(self.now);
        self.deliver_answers();
    }

    pub(super) fn start(&mut self, who: usize, subscription: Subscription) {
        self.lives += 1;
        let entropy = u128::from(self.random.draw()) << 64 | u128::from(self.random.draw());
        let mut consumer = Consumer::new(self.config.clone(), entropy).unwrap();
        consumer.subscribe(self.now, subscription).unwrap();
        let life = Life {
            consumer,
            life: self.lives,
            is_busy: false,
            handling: Millis(5),
            open: BTreeSet::new(),
            closed: false,
            errors: Vec::new(),
            promised: BTreeMap::new(),
        };
        self.members.insert(who, life);
        self.go_on(who);
    }

    /// It is gone without a word.
    pub(super) fn crash(&mut self, who: usize) {
        self.members.remove(&who);
    }

    pub(super) fn close(&mut self, who: usize) {
        if let Some(member) = self.members.get_mut(&who) {
            member.consumer.close(self.now);
            member.is_busy = false;
            self.go_on(who);
        }
    }

    /// Its user goes back in some partition, to where the group was or before: also in one whose position it does not know yet.
    pub(super) fn seek(&mut self, who: usize) {
        let Some(member) = self.members.get(&who).filter(|member| !member.closed) else { return };
        let owned: Vec<_> = member.consumer.assignment().iter().cloned().collect();
        if owned.is_empty() {
            return;
        }
        let of = owned[self.random.draw() as usize % owned.len()].clone();
        let committed = self.committed.get(&of).map_or(0, |offset| offset.get());
        let offset = Offset((self.random.draw() % (committed as u64 + 1)) as i64);
        let to = if offset == Offset(0) { Seek::To(At::Beginning) } else { Seek::Offset(offset) };
        self.went_back(&of, offset);
        self.members.get_mut(&who).unwrap().consumer.seek(&of, to).unwrap();
        self.go_on(who);
    }

    /// Its user wants the last poll's records again.
    pub(super) fn rewind(&mut self, who: usize) {
        let Some(member) = self.members.get_mut(&who).filter(|member| !member.closed) else { return };
        member.consumer.take_back(true);
        for of in member.consumer.assignment().clone() {
            if let Some(position) = self.members[&who].consumer.position(&of) {
                self.went_back(&of, position);
            }
        }
        self.go_on(who);
    }

    fn went_back(&mut self, of: &TopicPartition, to: Offset) {
        self.sought.entry(of.clone()).or_default().push(to);
        for promised in self.members.values_mut().flat_map(|member| member.promised.values_mut()) {
            promised.remove(of);
        }
    }

    /// Its user commits all that it was given.
    pub(super) fn commit(&mut self, who: usize) {
        let Some(member) = self.members.get_mut(&who).filter(|member| !member.closed) else { return };
        let consumer = &mut member.consumer;
        if let Ok(id) = consumer.commit(self.now, None) {
            let owned = consumer.assignment().iter();
            let positions = owned.filter_map(|of| Some((of.clone(), consumer.position(of)?))).collect();
            member.promised.insert(id, positions);
        }
        self.go_on(who);
    }

    /// What a user was told to be committed is, and nothing further.
    fn check_promise(&mut self, who: usize, id: CommitId, result: &Result<(), CommitError>) {
        let member = self.members.get_mut(&who).unwrap();
        let promised = member.promised.remove(&id).unwrap_or_default();
        if result.is_err() {
            return;
        }
        for (of, offset) in promised {
            let committed = self.committed.get(&of).copied().unwrap_or(Offset(0));
            assert!(committed >= offset, "{who} was told that {of} is committed up to {offset}: {committed}");
            // Others may have gone on with what it has lost and does not know of yet.
            let has =
                |(id, member): (&usize, &Life)| *id == who || !member.consumer.assignment().contains(&of);
            if let Some(position) =
                self.members[&who].consumer.position(&of).filter(|_| self.members.iter().all(has))
            {
                assert!(committed <= position, "{of} is committed up to {committed}, {who} is at {position}");
            }
        }
    }

    /// One stored batch can't be read any more, or again.
    pub(super) fn spoil(&mut self, of: &TopicPartition, batch: usize) -> Offset {
        let (base, bytes) = &mut self.logs.get_mut(of).unwrap().batches[batch];
        let mut spoilt = bytes.to_vec();
        *spoilt.last_mut().unwrap() ^= 1;
        *bytes = spoilt.into();
        *base
    }

    fn schedule(&mut self, after: u64, event: Event) {
        self.scheduled += 1;
        self.events.insert((self.now.plus(Millis(after as i64)), self.scheduled), event);
    }

    /// Lets a consumer's user poll as long as there is something, and carries what the consumer says.
    fn go_on(&mut self, who: usize) {
        loop {
            let now = self.now;
            let Some(member) = self.members.get_mut(&who) else { return };
            if !member.is_busy && !member.closed {
                match member.consumer.poll(now, 7) {
                    Ok(Polled::Nothing) => {}
                    Ok(Polled::Closed) => member.closed = true,
                    Ok(Polled::Records(records)) => {
                        member.is_busy = true;
                        let (life, handling) = (member.life, member.handling);
                        self.check_handed(who, &records);
                        self.schedule(handling.0 as u64, Event::Done(who, life));
                    }
                    Ok(Polled::Rebalance(_)) => {
                        member.is_busy = true;
                        let life = member.life;
                        self.schedule(1, Event::Done(who, life));
                    }
                    Err(error) => {
                        member.errors.push(error);
                        member.is_busy = true;
                        let (life, handling) = (member.life, member.handling);
                        self.schedule(handling.0 as u64, Event::Done(who, life));
                    }
                }
            }
            let Some(member) = self.members.get_mut(&who) else { return };
            let outputs = member.consumer.outputs();
            if outputs.is_empty() {
                break;
            }
            let life = member.life;
            for output in outputs {
                match output {
                    Output::Send { id, request, timeout } => {
                        self.members.get_mut(&who).unwrap().open.insert(id);
                        let caller = (who, life, id);
                        self.schedule(1, Event::ToCluster(caller, request));
                        self.schedule(timeout.0 as u64, Event::GivenUp(caller));
                    }
                    Output::Committed { id, result } => self.check_promise(who, id, &result),
                    Output::Cancel(_) => {}
                }
            }
        }
        self.check_owners();
    }

    fn wake_polls(&mut self) {
        for (caller, request) in std::mem::take(&mut self.polls) {
            self.schedule(1, Event::ToCluster(caller, request));
        }
    }

    fn deliver_answers(&mut self) {
        for (caller, answer) in std::mem::take(&mut self.coordinator.answers) {
            self.send_back(caller, answer);
        }
        self.check_committed();
    }

    fn send_back(&mut self, caller: Caller, answer: Result<Response, Refused>) {
        let luck = self.random.draw() % 100;
        if luck >= self.trouble {
            self.schedule(1, Event::ToConsumer(caller, answer));
            return;
        }
        match luck % 4 {
            // Lost.
            0 => {}
            3 => {
                let answer = self.damaged(answer);
                self.schedule(1, Event::ToConsumer(caller, answer));
            }
            1 => {
                let late = self.random.draw() % 20_000;
                self.schedule(late, Event::ToConsumer(caller, answer));
            }
            _ => {
                self.schedule(1, Event::ToConsumer(caller, answer.clone()));
                let late = self.random.draw() % 3000;
                self.schedule(late, Event::ToConsumer(caller, answer));
            }
        }
    }

    /// One of the batches, if there are some, arrives with a wrong bit.
    fn damaged(&mut self, mut answer: Result<Response, Refused>) -> Result<Response, Refused> {
        if let Ok(Response::Fetched(fetched)) = &mut answer {
            let (mut bytes, mut ends) = (fetched.batches.to_vec(), Vec::new());
            let mut at = 0;
            while at < bytes.len() {
                let length = i32::from_be_bytes(bytes[at + 8..at + 12].try_into().unwrap());
                at += 12 + length as usize;
                ends.push(at);
            }
            if !ends.is_empty() {
                bytes[ends[self.random.draw() as usize % ends.len()] - 1] ^= 1;
                fetched.batches = bytes.into();
            }
        }
        answer
    }

    fn fetch(&self, of: &TopicPartition, offset: Offset, max_bytes: usize) -> Result<Response, Refused> {
        let log = &self.logs[of];
        if offset > log.end() {
            return Err(Refused { reason: Reason::OutOfRange, message: format!("{of} at {offset}").into() });
        }
        let first = log.batches.partition_point(|(base, _)| *base <= offset).saturating_sub(1);
        let (mut batches, mut next_offset) = (Vec::new(), offset);
        for (at, (_, batch)) in log.batches.iter().enumerate().skip(first) {
            let end = log.batches.get(at + 1).map_or(log.end(), |(base, _)| *base);
            if end <= offset {
                continue;
            }
            if !batches.is_empty() && batches.len() + batch.len() > max_bytes {
                break;
            }
            batches.extend_from_slice(batch);
            next_offset = end;
        }
        // The first batch may begin before the offset.
        let from = log.batches.get(first).map_or(offset, |(base, _)| *base);
        let aborted = log.aborted.iter().filter(|one| (from..next_offset).contains(&one.first_offset));
        Ok(Response::Fetched(Fetched {
            batches: batches.into(),
            aborted: aborted.copied().collect(),
            next_offset,
            end_offset: log.end(),
            log_start_offset: Offset(0),
            log_id: None,
        }))
    }

    fn arrive(&mut self, event: Event) {
        match event {
            Event::ToCluster(caller, request) => match request {
                Request::Fetch { partition, offset, log_id, max_bytes, wait } => {
                    let answer = self.fetch(&partition, offset, max_bytes);
                    let is_empty = matches!(&answer, Ok(Response::Fetched(one)) if one.next_offset == offset);
                    if is_empty {
                        // Answered when its time is over, or asked again when there is something.
                        self.polls
                            .insert(caller, Request::Fetch { partition, offset, log_id, max_bytes, wait });
                        self.schedule(wait.0 as u64, Event::ToConsumer(caller, answer));
                    } else {
                        self.send_back(caller, answer);
                    }
                }
                Request::Find { partition, at } => {
                    let end = self.logs[&partition].end();
                    let found = if at == At::Beginning { Offset(0) } else { end };
                    self.send_back(caller, Ok(Response::Found(Some(found))));
                }
                request => {
                    self.coordinator.serve(self.now, caller, request);
                    self.deliver_answers();
                }
            },
            Event::ToConsumer((who, life, id), answer) => {
                if let Some(member) = self.members.get_mut(&who).filter(|member| member.life == life) {
                    member.open.remove(&id);
                    member.consumer.answer(self.now, id, answer);
                    self.go_on(who);
                }
            }
            Event::GivenUp((who, life, id)) => {
                if let Some(member) = self.members.get_mut(&who).filter(|member| member.life == life)
                    && member.open.remove(&id)
                {
                    let refused = Refused { reason: Reason::Unanswered, message: "nothing came".into() };
                    member.consumer.answer(self.now, id, Err(refused));
                    self.go_on(who);
                }
            }
            Event::Done(who, life) => {
                if let Some(member) = self.members.get_mut(&who).filter(|member| member.life == life) {
                    member.is_busy = false;
                    self.go_on(who);
                }
            }
        }
    }

    /// Lets so much time pass.
    pub(super) fn run(&mut self, millis: i64) {
        let end = self.now.plus(Millis(millis));
        loop {
            let ticks = self.members.iter().filter_map(|(who, one)| Some((one.consumer.deadline()?, *who)));
            let tick = ticks.min();
            let event = self.events.first_key_value().map(|((at, _), _)| *at);
            let timer = self.coordinator.next_timer();
            let next = [tick.map(|(at, _)| at), event, timer].into_iter().flatten().min();
            let Some(next) = next.map(|at| at.max(self.now)).filter(|at| *at <= end) else { break };
            self.now = next;
            if event.is_some_and(|at| at <= next) {
                let (_, event) = self.events.pop_first().unwrap();
                self.arrive(event);
            } else if timer.is_some_and(|at| at <= next) {
                self.coordinator.fire(next);
                self.deliver_answers();
            } else if let Some((_, who)) = tick {
                self.members.get_mut(&who).unwrap().consumer.tick(next);
                self.go_on(who);
                let again = self.members[&who].consumer.deadline();
                assert!(
                    again.is_none_or(|at| at > next),
                    "{who} ticks for ever: {:#?}",
                    self.members[&who].consumer
                );
            }
        }
        self.now = end;
    }

    /// Each record that is to be seen comes, in order, and no other.
    fn check_handed(&mut self, who: usize, records: &[Record]) {
        let of = records[0].partition.clone();
        let visible = &self.logs[&of].visible;
        for pair in records.windows(2) {
            let between = visible.range(pair[0].offset.next()..pair[1].offset).next();
            assert_eq!(between, None, "{who} skipped a record of {of}");
        }
        let handed = self.handed.entry(of.clone()).or_default();
        for record in records {
            assert!(visible.contains(&record.offset), "{of} {} is not to be seen", record.offset);
            handed.insert(record.offset);
        }
        let consumer = &self.members[&who].consumer;
        assert!(consumer.assignment().contains(&of));
    }

    /// A position is in the group only if every record before it was handed out, and it goes back only if a user does.
    fn check_committed(&mut self) {
        let now = self.coordinator.committed(self.now);
        let nothing = BTreeSet::new();
        for (of, offset) in &now {
            let before = self.committed.get(of).copied().unwrap_or(Offset(0));
            if *offset < before {
                let reasons = self.sought.get_mut(of).map(std::mem::take).unwrap_or_default();
                let (mut fitting, others): (Vec<_>, _) = reasons.into_iter().partition(|to| to <= offset);
                // Each seek explains one step back. The nearest is spent: a further one may be needed for the next.
                fitting.sort();
                assert!(fitting.pop().is_some(), "{of} went back from {before} to {offset}");
                fitting.extend::<Vec<_>>(others);
                self.sought.insert(of.clone(), fitting);
                continue;
            }
            let handed = self.handed.get(of).unwrap_or(&nothing);
            let missing = self.logs[of].visible.range(before..*offset).find(|one| !handed.contains(*one));
            assert_eq!(missing, None, "{of} is committed up to {offset}, and a record was not handed out");
        }
        self.committed = now;
    }

    /// No two consumers that the group knows under their epochs have the same partition, and none waits for what nobody was
    /// asked.
    fn check_owners(&mut self) {
        for (who, member) in &self.members {
            for (of, partition) in &member.consumer.partitions {
                let is_asked = partition.asking.is_none_or(|id| member.consumer.requests.contains_key(&id));
                assert!(is_asked, "{who} waits for an answer about {of} that never comes");
            }
        }
        let known = self.coordinator.members(self.now);
        let mut owners = BTreeMap::new();
        for (who, member) in &self.members {
            let Some(identity) = member.consumer.membership.as_ref().and_then(|one| one.identity()) else {
                continue;
            };
            if known.get(identity.0) != Some(&identity.1) {
                continue;
            }
            for of in member.consumer.assignment() {
                assert_eq!(owners.insert(of.clone(), who), None, "{of} has two owners");
            }
            let buffered: usize = member.consumer.partitions.values().map(|one| one.buffered()).sum();
            // Each partition may hold one batch that is larger than its share.
            let bound = member.consumer.config.buffer_bytes + 400 * member.consumer.partitions.len();
            assert!(buffered <= bound, "{buffered} bytes are read ahead, {bound} may be");
            assert!(member.consumer.requests.len() <= member.consumer.partitions.len() + 3);
        }
    }

    /// With nothing in the way, everything is read, committed, and has one owner.
    pub(super) fn check_settles(&mut self) {
        self.trouble = 0;
        for member in self.members.values_mut() {
            member.handling = Millis(1);
        }
        self.run(400_000);
        let now = self.now;
        let committed = self.coordinator.committed(now);
        let mut owners: Vec<TopicPartition> = Vec::new();
        for (who, member) in &self.members {
            let is_bad = |error: &&Error| !matches!(error, Error::Corrupt { .. });
            let error = member.errors.iter().find(is_bad);
            assert!(member.closed || error.is_none(), "{who}: {error:?}");
            owners.extend(member.consumer.assignment().iter().cloned());
        }
        owners.sort();
        if self.members.values().all(|member| member.closed) {
            assert_eq!(owners, []);
            return;
        }
        assert_eq!(owners, self.partitions(), "not every partition has one owner");
        for (of, log) in &self.logs {
            let handed = self.handed.get(of);
            let missing = log.visible.iter().find(|one| !handed.is_some_and(|handed| handed.contains(*one)));
            assert_eq!(missing, None, "a record of {of} was never handed out");
            assert_eq!(committed.get(of), Some(&log.end()), "{of} is not committed to its end");
        }
    }

    pub(super) fn committed(&mut self) -> BTreeMap<TopicPartition, Offset> {
        self.coordinator.committed(self.now)
    }
}
