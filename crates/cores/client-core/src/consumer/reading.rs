//! Positions and records: where to begin, what to read ahead, what to hand out, what to commit.

use std::collections::BTreeMap;

use semel_model::{Millis, Offset, Timestamp, TopicId};

use super::{
    CommitError, CommitId, Consumer, Partitions, Purpose, Seek, Subscription,
    commits::{Mark, Marks},
    config::Reset,
    error::Error,
    exchange::{At, Position, Reason, Refused, Request, RequestId, Response, TopicPartition},
    partition::Place,
    records::Record,
};

/// After this long a leader that has nothing new says so: which also shows that it is there.
const FETCH_WAIT: Millis = Millis::from_secs(10);

impl Consumer {
    /// Goes on somewhere else in a partition. What was read ahead is dropped. The next commit says so even if it is behind.
    ///
    /// Errors: [`Error::NotAssigned`].
    pub fn seek(&mut self, of: &TopicPartition, to: Seek) -> Result<(), Error> {
        let not_assigned = || Error::NotAssigned { partition: of.clone() };
        let partition = self.partitions.get_mut(of).ok_or_else(not_assigned)?;
        partition.read_again();
        partition.log_id = None;
        match to {
            Seek::Offset(offset) => {
                partition.jump(Place::Known);
                partition.go_to(offset);
            }
            Seek::To(at) => partition.jump(Place::At(at)),
        }
        self.handed.retain(|handed| handed != of);
        self.stop_asking(of);
        self.ask(of);
        Ok(())
    }

    /// What the last poll gave is not done: it is handed out again, if its partition is still this consumer's. What else was
    /// handed out since the last commit stays done.
    ///
    /// `is_decided`: whether it is known that the group has no later position. If not (nobody answered whether a transaction
    /// was committed) the group is asked where to go on.
    pub fn take_back(&mut self, is_decided: bool) {
        for of in std::mem::take(&mut self.handed) {
            let Some(partition) = self.partitions.get_mut(&of) else { continue };
            partition.go_back();
            if !is_decided && self.config.group_id.is_some() {
                (partition.place, partition.log_id) = (Place::Committed, None);
            }
            self.stop_asking(&of);
            self.ask(&of);
        }
        self.ask_positions();
    }

    /// Hands out nothing of these until [`resume`](Self::resume). A partition that comes anew is not paused.
    ///
    /// Errors: [`Error::NotAssigned`], for the first that is not; the others are paused.
    pub fn pause(&mut self, partitions: &Partitions) -> Result<(), Error> {
        self.set_paused(partitions, true)
    }

    /// Undoes [`pause`](Self::pause). Errors: the same.
    pub fn resume(&mut self, partitions: &Partitions) -> Result<(), Error> {
        let result = self.set_paused(partitions, false);
        for of in partitions {
            self.is_ready(of);
            self.ask(of);
        }
        result
    }

    /// Hands out at most so many records of a partition at once, at least 1; `None`: as many as are asked for. One that comes
    /// anew has no such limit.
    pub fn limit(&mut self, of: &TopicPartition, most: Option<usize>) {
        if let Some(partition) = self.partitions.get_mut(of) {
            partition.most = most.map_or(usize::MAX, |most| most.max(1));
        }
    }

    fn set_paused(&mut self, partitions: &Partitions, is_paused: bool) -> Result<(), Error> {
        let mut result = Ok(());
        for of in partitions {
            match self.partitions.get_mut(of) {
                Some(partition) => partition.is_paused = is_paused,
                None => result = result.and(Err(Error::NotAssigned { partition: of.clone() })),
            }
        }
        result
    }

    /// Those that are paused.
    #[must_use]
    pub fn paused(&self) -> Partitions {
        self.partitions.iter().filter(|(_, one)| one.is_paused).map(|(of, _)| of.clone()).collect()
    }

    /// The next offset to be handed out; `None`: not assigned, or not known yet.
    #[must_use]
    pub fn position(&self, of: &TopicPartition) -> Option<Offset> {
        self.partitions.get(of).filter(|one| one.place == Place::Known).map(|one| one.position)
    }

    /// The log that the position is in; `None`: not assigned, or nothing was read since the last seek.
    #[must_use]
    pub fn log_id(&self, of: &TopicPartition) -> Option<TopicId> {
        self.partitions.get(of)?.log_id
    }

    /// Offsets between the position and the end as last heard, which may include some that are never seen; `None`: not known.
    #[must_use]
    pub fn lag(&self, of: &TopicPartition) -> Option<u64> {
        let end = self.partitions.get(of)?.end?;
        u64::try_from(end.since(self.position(of)?)).ok().or(Some(0))
    }

    /// Commits positions: the next offset to read of each partition; `None`: of all partitions, behind the last record that was
    /// handed out. One that is behind what is committed already is passed over, unless the consumer has sought back.
    ///
    /// The outcome comes as [`Output::Committed`](super::Output::Committed).
    ///
    /// Errors: [`CommitError`], at once for what can't be.
    pub fn commit(
        &mut self,
        now: Timestamp,
        positions: Option<BTreeMap<TopicPartition, Position>>,
    ) -> Result<CommitId, CommitError> {
        if self.config.group_id.is_none() {
            return Err(CommitError::NoGroup);
        }
        let is_meant = |of: &&TopicPartition| positions.as_ref().is_none_or(|these| these.contains_key(*of));
        if let Some(partition) = self.missed.iter().find(is_meant).cloned() {
            return Err(CommitError::Lost { partition });
        }
        let positions = match positions {
            Some(positions) => positions,
            None => {
                let known = self.partitions.iter().filter(|(_, one)| one.place == Place::Known);
                known.map(|(of, one)| (of.clone(), one.position.into())).collect()
            }
        };
        let mut new = Marks::new();
        for (partition, at) in positions {
            let Some(one) = self.partitions.get(&partition) else {
                return Err(CommitError::NotAssigned { partition });
            };
            if one.place != Place::Known || at.offset > one.position {
                return Err(CommitError::NotRead { partition, offset: at.offset, position: one.position });
            }
            let mark = one.mark(at);
            if one.is_news(&mark) {
                new.insert(partition, mark);
            }
        }
        let id = self.commits.begin(new, now.plus(self.config.commit_timeout))?;
        self.send_commits(now);
        Ok(id)
    }

    pub(super) fn send_commits(&mut self, now: Timestamp) {
        self.commits.expire(now);
        if self.commits.is_idle() {
            return;
        }
        let member = match &self.membership {
            Some(membership) => match membership.member(&self.config) {
                Some(member) => Some(member),
                // Once it is known who this is.
                None => return,
            },
            None => None,
        };
        let id = RequestId(self.last_request + 1);
        // What a commit before this one has said meanwhile need not be said again, and must not be taken back.
        let partitions = &self.partitions;
        let is_news = |of: &TopicPartition, mark: &Mark| {
            partitions.get(of).is_none_or(|partition| partition.is_news(mark))
        };
        if let Some(positions) = self.commits.next(id, is_news) {
            let timeout = self.config.request_timeout;
            // Only a member has the positions to itself.
            let advances = |of| partitions.get(of).is_some_and(|partition| partition.knows_committed());
            let forward_only = member.is_some() && positions.keys().all(advances);
            self.send(Purpose::Commit, Request::Commit { member, positions, forward_only }, timeout);
        }
    }

    pub(super) fn commit_answered(
        &mut self,
        now: Timestamp,
        id: RequestId,
        answer: Result<Response, Refused>,
    ) {
        let refused = match answer {
            Ok(Response::Committed(failed)) => {
                for (partition, why) in &failed {
                    tracing::warn!(%partition, error = %why, "a position was not committed");
                }
                for (of, mark) in self.commits.succeeded(id, &failed) {
                    if let Some(partition) = self.partitions.get_mut(&of) {
                        partition.committed(&mark);
                    }
                }
                return;
            }
            Ok(_) => Refused { reason: Reason::Unanswered, message: "another answer".into() },
            Err(refused) => refused,
        };
        match refused.reason {
            Reason::Unanswered | Reason::Unavailable | Reason::StaleEpoch | Reason::Rebalancing => {
                if matches!(refused.reason, Reason::StaleEpoch | Reason::Rebalancing)
                    && let Some(membership) = &mut self.membership
                {
                    membership.hurry(now);
                }
                let (first, max) = (self.config.backoff_first, self.config.backoff_max);
                let wait = self.random.backoff(first, max, self.commits.failures + 1);
                self.commits.retry(id, now.plus(wait), refused);
            }
            Reason::NotMember
            | Reason::InstanceReplaced
            | Reason::InstanceInUse
            | Reason::OutOfRange
            | Reason::Restored
            | Reason::NoPartition
            | Reason::Final => {
                tracing::warn!(error = %refused, "positions were not committed");
                let is_current = self.commits.refused(id, &refused);
                if is_current && refused.reason == Reason::NotMember && self.membership.is_some() {
                    // Not one record more of what others may be reading.
                    self.expelled(now);
                }
            }
        }
    }

    /// Up to `max` records of the next partition that has some.
    pub(super) fn hand_out(&mut self, now: Timestamp, max: usize) -> Result<Vec<Record>, Error> {
        while let Some(of) = self.ready.front() {
            let partition = self.partitions.get_mut(of).filter(|partition| partition.is_readable());
            let Some(partition) = partition else {
                if let Some(partition) = self.ready.pop_front().and_then(|of| self.partitions.get_mut(&of)) {
                    partition.leave_queue();
                }
                continue;
            };
            let before = partition.buffered();
            match partition.hand_out(of, max.min(partition.most)) {
                Ok(records) => {
                    if !records.is_empty() {
                        self.handed.push(of.clone());
                    }
                    if partition.buffered() < before {
                        // The others' turn.
                        partition.leave_queue();
                        if let Some(of) = self.ready.pop_front() {
                            self.ask(&of);
                            self.is_ready(&of);
                        }
                    }
                    if !records.is_empty() {
                        return Ok(records);
                    }
                }
                Err(cause) => {
                    let (of, offset) = (of.clone(), partition.position);
                    partition.read_again();
                    partition.leave_queue();
                    self.ready.pop_front();
                    self.stop_asking(&of);
                    self.wait(now, &of);
                    return Err(Error::Corrupt { partition: of, offset, cause });
                }
            }
        }
        Ok(Vec::new())
    }

    /// Puts a partition among those that have something to hand out, if it has.
    pub(super) fn is_ready(&mut self, of: &TopicPartition) {
        if let Some(partition) = self.partitions.get_mut(of)
            && partition.is_readable()
            && !partition.is_queued
        {
            partition.is_queued = true;
            self.ready.push_back(of.clone());
        }
    }

    /// Asks the partition's leader for what is missing: its place, or the next records if there is room.
    pub(super) fn ask(&mut self, of: &TopicPartition) {
        let count = self.partitions.len().max(1);
        let Some(partition) = self.partitions.get(of) else { return };
        if partition.asking.is_some() || partition.is_waiting || partition.is_leaving || self.is_closing {
            return;
        }
        let (request, timeout) = match partition.place {
            Place::Committed => return,
            Place::Unknown => {
                self.errors.push_back(Error::NoPosition { partition: of.clone() });
                return;
            }
            Place::At(at) => (Request::Find { partition: of.clone(), at }, self.config.request_timeout),
            Place::Known => {
                // One share read ahead, and one on its way.
                let share = (self.config.buffer_bytes / count / 2).clamp(1, self.config.fetch_bytes);
                if partition.is_paused || partition.buffered() >= share {
                    return;
                }
                // The first answer comes at once: it tells where the partition ends.
                let wait = if partition.end.is_some() { FETCH_WAIT } else { Millis(1) };
                let (partition, offset, log_id) = (of.clone(), partition.fetch_from(), partition.log_id);
                let request = Request::Fetch { partition, offset, log_id, max_bytes: share, wait };
                (request, self.config.request_timeout.max(Millis(FETCH_WAIT.0 * 2)))
            }
        };
        let id = self.send(Purpose::Partition(of.clone()), request, timeout);
        if let Some(partition) = self.partitions.get_mut(of) {
            partition.asking = Some(id);
        }
    }

    /// Whatever a partition was asking is of no use to it any more. Others may have asked the same with it, and wait on.
    pub(super) fn stop_asking(&mut self, of: &TopicPartition) {
        let Some(id) = self.partitions.get_mut(of).and_then(|partition| partition.asking.take()) else {
            return;
        };
        if let Some(Purpose::Positions(these)) = self.requests.get_mut(&id) {
            these.remove(of);
            if !these.is_empty() {
                return;
            }
        }
        self.cancel(id);
    }

    /// Asks the group for the positions of all partitions that need theirs.
    pub(super) fn ask_positions(&mut self) {
        let needs = self.partitions.iter().filter(|(_, partition)| {
            let is_free = partition.asking.is_none() && !partition.is_waiting && !partition.is_leaving;
            partition.place == Place::Committed && is_free
        });
        let needs: Partitions = needs.map(|(of, _)| of.clone()).collect();
        if needs.is_empty() {
            return;
        }
        let (purpose, request) = (Purpose::Positions(needs.clone()), Request::Positions(needs.clone()));
        let id = self.send(purpose, request, self.config.request_timeout);
        for of in needs {
            if let Some(partition) = self.partitions.get_mut(&of) {
                partition.asking = Some(id);
            }
        }
    }

    pub(super) fn positions_answered(
        &mut self,
        now: Timestamp,
        id: RequestId,
        of: &Partitions,
        answer: Result<Response, Refused>,
    ) {
        let reset = self.reset_place();
        for of in of {
            let Some(partition) = self.partitions.get_mut(of).filter(|one| one.asking == Some(id)) else {
                continue;
            };
            partition.asking = None;
            match &answer {
                Ok(Response::Positions(positions)) => {
                    partition.failures = 0;
                    match positions.get(of) {
                        Some(position) => {
                            partition.go_to(position.offset);
                            partition.committed(&partition.mark(position.clone()));
                        }
                        // It was there already, before anything was committed.
                        None if partition.is_begun => partition.go_back(),
                        None => partition.place = reset,
                    }
                    self.ask(of);
                }
                Ok(_) | Err(_) => self.wait(now, of),
            }
        }
        if let Err(refused) = answer
            && refused.reason == Reason::Final
        {
            self.fail(refused);
        }
    }

    pub(super) fn partition_answered(
        &mut self,
        now: Timestamp,
        id: RequestId,
        of: &TopicPartition,
        answer: Result<Response, Refused>,
    ) {
        let reset =
            if self.config.reset == Reset::EarliestIfNew { Place::Unknown } else { self.reset_place() };
        let Some(partition) = self.partitions.get_mut(of).filter(|one| one.asking == Some(id)) else {
            return;
        };
        partition.asking = None;
        match (answer, partition.place) {
            (Ok(Response::Found(Some(offset))), Place::At(_)) => partition.go_to(offset),
            // Nothing is that late: what comes next will be.
            (Ok(Response::Found(None)), Place::At(_)) => partition.place = Place::At(At::End),
            (Ok(Response::Fetched(fetched)), Place::Known) => {
                partition.take_in(fetched);
                partition.failures = 0;
                self.is_ready(of);
            }
            (Ok(_), _) => {}
            (Err(refused), Place::Known) if refused.reason == Reason::OutOfRange => {
                let offset = partition.position;
                if partition.buffered() > 0 {
                    // What is here may still be handed out; then the question comes again.
                    self.wait(now, of);
                    return;
                }
                tracing::warn!(partition = %of, %offset, "the records at the position are not in the log any more");
                partition.jump(reset);
                if reset == Place::Unknown {
                    self.errors.push_back(Error::Gone { partition: of.clone(), offset });
                    return;
                }
            }
            (Err(cause), Place::Known) if cause.reason == Reason::Restored => {
                // What was read ahead may be lost too.
                partition.read_again();
                partition.jump(Place::Unknown);
                self.errors.push_back(Error::Restored { partition: of.clone(), cause });
                return;
            }
            (Err(refused), _) => {
                // A refusal may follow a passing failure, as when a stream ends with its login and no new one is accepted.
                let is_final = refused.reason == Reason::Final;
                let is_new = partition.failures == 0 || is_final && !partition.is_refused;
                partition.is_refused = is_final || partition.is_refused && !is_new;
                if is_new {
                    self.complain(of, refused);
                }
                self.wait(now, of);
                return;
            }
        }
        self.ask(of);
    }

    /// Tells the user of what does not pass by itself. The partition is tried again all the same.
    fn complain(&mut self, of: &TopicPartition, refused: Refused) {
        let partition = of.clone();
        let is_by_hand = matches!(self.subscription, Subscription::Partitions(_));
        match refused.reason {
            // A group's topic may just have been created, or deleted.
            Reason::NoPartition if is_by_hand => self.errors.push_back(Error::NoPartition { partition }),
            Reason::Final => self.errors.push_back(Error::Refused { partition, cause: refused }),
            _ => {}
        }
    }

    /// Tries again after a while.
    fn wait(&mut self, now: Timestamp, of: &TopicPartition) {
        let Some(partition) = self.partitions.get_mut(of) else { return };
        partition.failures += 1;
        partition.is_waiting = true;
        let (first, max) = (self.config.backoff_first, self.config.backoff_max);
        let wait = self.random.backoff(first, max, partition.failures);
        self.retries.insert((now.plus(wait), of.clone()));
    }
}
