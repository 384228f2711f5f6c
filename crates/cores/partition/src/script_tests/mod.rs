//! What a replica answers, as scripts.
//!
//! A line is a command; its answer is printed behind it, then log start, LSO, HW and LEO. Commands:
//!
//! - `lead E P isr=1,2 of=1,2,3`, `follow E P LEADER`: what the controller decides; this broker is 1
//! - `send PID/EPOCH SEQ xN [txn] [v1|v2] [acks=all] [epoch=E]`, `send - - xN plain`
//! - `marker PID/EPOCH commit|abort coord=E v1|v2 [started=T] [to=EPOCH]`
//! - `begin PID/EPOCH coord=E` begins a lease; `leased PID/EPOCH at=N xN [for=PID/EPOCH]` appends under it
//! - `flush` to the log's end, `fetched BROKER END FLUSHED`, `hw N` as a follower hears it
//! - `isr NOW LAG [but=BROKER]` asks for a change, without one that the controller would refuse; `refused`; `acked END EPOCH`; `latest`
//! - `retain NOW LATE`: up to where retention may delete
//! - `start N` deletes records, `cut N` truncates, `expire NOW`, `producers`
//! - `restart [recall]` loads a snapshot of the log's end, `kill` replays the whole log

mod producers;
mod replicas;
mod transactions;

use std::{collections::BTreeSet, fmt::Write};

use expect_test::{Expect, expect};
use semel_model::{
    BrokerEpoch, BrokerId, CoordinatorEpoch, LeaderEpoch, Millis, Offset, PartitionEpoch, ProducerEpoch,
    ProducerId, Sequence, Timestamp,
};
use semel_record::{
    BatchBuilder, BatchHeader, EndTransactionMarker, Outcome, ProducerSnapshotEntry, control::end_txn_marker,
};

use crate::{
    Acks, AppendContext, Config, Durability, FollowerPosition, FollowerState, Isolation, IsrChange,
    LeaderState, Lease, LeaseVerdict, MarkerContext, MarkerVerdict, RecoveredLog, Replica,
    TransactionVerification, TransactionVersion, Verdict, acks::WaitError, is_retry, testing::log_of,
};

const ME: BrokerId = BrokerId(1);

struct Script {
    replica: Replica,
    /// The log: what was appended.
    log: Vec<(BatchHeader, Option<EndTransactionMarker>)>,
    asked: Option<IsrChange>,
    now: Timestamp,
}

fn os() -> Config {
    Config { durability: Durability::Os, ..Config::default() }
}

fn check(config: Config, expected: Expect) {
    let log = log_of(Offset(0), Offset(0));
    let replica = Replica::recovered(ME, config, log, &[], Timestamp(0));
    let mut state = Script { replica, log: Vec::new(), asked: None, now: Timestamp(1000) };
    let mut out = String::new();
    for row in expected.data().trim().lines() {
        // Two spaces separate a command from its expected answer.
        let line = row.trim().split("  ").next().unwrap();
        let answer = state.run(line);
        let replica = &state.replica;
        writeln!(
            out,
            "{line:<33}  {answer:<44} {} {} {} {}",
            replica.log_start_offset(),
            replica.last_stable_offset(),
            replica.high_watermark(),
            replica.log_end_offset()
        )
        .unwrap();
        replica.invariants().unwrap();
    }
    expected.assert_eq(&out);
}

fn number(word: &str) -> i64 {
    word.trim_start_matches(|c: char| !c.is_ascii_digit() && c != '-').parse().unwrap()
}

fn brokers(words: &[&str], name: &str) -> BTreeSet<BrokerId> {
    let word = words.iter().find_map(|word| word.strip_prefix(name)).unwrap();
    word.split(',').map(|id| BrokerId(id.parse().unwrap())).collect()
}

fn moved(high_watermark: Option<Offset>) -> String {
    high_watermark.map_or(String::new(), |to| format!("hw {to}"))
}

impl Script {
    fn run(&mut self, line: &str) -> String {
        let words: Vec<_> = line.split_whitespace().collect();
        let n = |at: usize| number(words[at]);
        match words[0] {
            "lead" => {
                let state = LeaderState {
                    leader_epoch: LeaderEpoch(n(1) as i32),
                    partition_epoch: PartitionEpoch(n(2) as i32),
                    isr: brokers(&words, "isr="),
                    replicas: brokers(&words, "of="),
                };
                self.replica.become_leader(state, self.now).map_or_else(|e| e.kafka_name().into(), moved)
            }
            "follow" => {
                let state = FollowerState {
                    leader_epoch: LeaderEpoch(n(1) as i32),
                    partition_epoch: PartitionEpoch(n(2) as i32),
                    leader: BrokerId(n(3) as i32),
                };
                self.replica.become_follower(state).map_or_else(|e| e.kafka_name().into(), |()| String::new())
            }
            "send" => self.send(&words),
            "marker" => self.marker(&words),
            "begin" => self.begin(&words),
            "leased" => self.leased(&words),
            "flush" => moved(self.replica.flushed(self.replica.log_end_offset())),
            "fetched" => {
                let position = FollowerPosition {
                    broker_epoch: BrokerEpoch(1),
                    leader_epoch: self.replica.leader_epoch(),
                    log_end_offset: Offset(n(2)),
                    flushed_end: Offset(n(3)),
                };
                self.replica
                    .follower_fetched(BrokerId(n(1) as i32), position, self.now)
                    .map_or_else(|e| e.kafka_name().into(), moved)
            }
            "hw" => moved(self.replica.leader_high_watermark(Offset(n(1)))),
            "start" => {
                self.replica.log_start_moved(Offset(n(1)));
                String::new()
            }
            "cut" => {
                let to = Offset(n(1));
                self.log.retain(|(header, _)| header.next_offset() <= to);
                self.replica.truncated(to);
                self.replica.reload(&[], self.now);
                self.replay_from(Offset(0));
                String::new()
            }
            "isr" => {
                self.now = Timestamp(n(1));
                let refused = words.iter().find_map(|word| word.strip_prefix("but="));
                let may_join = |broker: BrokerId, _| refused != Some(broker.to_string().as_str());
                match self.replica.isr_change(self.now, Millis(n(2)), &may_join) {
                    None => "no change".into(),
                    Some(change) => {
                        self.replica.isr_asked(&change);
                        let ids: Vec<_> = change.isr.keys().map(BrokerId::to_string).collect();
                        self.asked = Some(change);
                        format!("ask {}", ids.join(","))
                    }
                }
            }
            "retain" => self.replica.retention_bound(Timestamp(n(1)), Millis(n(2))).to_string(),
            "refused" => moved(self.asked.take().and_then(|change| self.replica.isr_refused(&change))),
            "expire" => format!("{} forgotten", self.replica.expire_producers(Timestamp(n(1)))),
            "acked" => match self.replica.check_leader(Some(LeaderEpoch(n(2) as i32))) {
                Err(_) => WaitError::NoLongerLeader.code().to_string(),
                Ok(_) if self.replica.high_watermark() < Offset(n(1)) => "not yet".into(),
                Ok(_) if self.replica.check_in_sync().is_err() => WaitError::TooFewInSync.code().to_string(),
                Ok(_) => "yes".into(),
            },
            "latest" => match self.replica.latest_offset(Isolation::ReadUncommitted, None) {
                Ok(offset) => offset.to_string(),
                Err(error) => error.kafka_name().into(),
            },
            // A clean stop: the snapshot is of the log's end. With `recall` the last batches are read back.
            "restart" => {
                let snapshot = Vec::from_iter(self.replica.active_producers());
                self.recover(&snapshot);
                if words.get(1) == Some(&"recall") {
                    for (header, _) in self.log.iter().rev() {
                        self.replica.recall(header);
                    }
                }
                String::new()
            }
            // A kill: everything comes from the log.
            "kill" => {
                self.recover(&[]);
                self.replay_from(Offset(0));
                String::new()
            }
            "producers" => {
                let rows = self.replica.active_producers().map(|row| {
                    format!(
                        "{}/{} seq {} end {} c{} txn {}",
                        row.producer_id,
                        row.producer_epoch,
                        row.last_sequence,
                        row.last_offset,
                        row.coordinator_epoch,
                        row.current_txn_first_offset.map_or("-".into(), |first| first.to_string())
                    )
                });
                rows.collect::<Vec<_>>().join("; ")
            }
            other => panic!("no such command: {other}"),
        }
    }

    fn recover(&mut self, snapshot: &[ProducerSnapshotEntry]) {
        let log = RecoveredLog {
            log_start_offset: self.replica.log_start_offset(),
            log_end_offset: self.replica.log_end_offset(),
            high_watermark: self.replica.high_watermark(),
            flushed_end: self.replica.log_end_offset(),
        };
        self.replica = Replica::recovered(ME, *self.replica.config(), log, snapshot, self.now);
    }

    fn replay_from(&mut self, from: Offset) {
        for (header, marker) in self.log.iter().filter(|(header, _)| header.base_offset >= from) {
            self.replica.replay(header, marker.as_ref(), self.now);
        }
    }

    fn producer(word: &str) -> (ProducerId, ProducerEpoch) {
        let (id, epoch) = word.split_once('/').unwrap();
        (ProducerId(id.parse().unwrap()), ProducerEpoch(epoch.parse().unwrap()))
    }

    fn send(&mut self, words: &[&str]) -> String {
        let has = |flag: &str| words.contains(&flag);
        let mut builder = BatchBuilder::new();
        if has("txn") {
            builder = builder.transactional();
        }
        if !has("plain") {
            let (id, epoch) = Self::producer(words[1]);
            builder = builder.producer(id, epoch, Sequence(number(words[2]) as i32));
        }
        for _ in 0..number(words[3]) {
            builder.push(self.now, None, None, &[]);
        }
        let header = builder.build().unwrap().header;
        let context = AppendContext {
            acks: if has("acks=all") { Acks::All } else { Acks::Leader },
            current_leader_epoch: words
                .iter()
                .find_map(|word| word.strip_prefix("epoch="))
                .map(|epoch| LeaderEpoch(epoch.parse().unwrap())),
            verification: if has("v1") {
                TransactionVerification::Verified
            } else if has("v2") {
                TransactionVerification::VerifiedWithEpochBump
            } else {
                TransactionVerification::Missing
            },
            first_sequence: None,
        };
        match self.replica.check_append(&header, &context) {
            Err(crate::Error::TransactionNotVerified { .. }) => "ask the coordinator".into(),
            Err(error) => error.kafka_name().into(),
            Ok(Verdict::Duplicate { base_offset, last_offset, .. }) => {
                format!("duplicate of {base_offset}..={last_offset}")
            }
            Ok(Verdict::Append { base_offset, leader_epoch }) => {
                let header = header.stamped(base_offset, leader_epoch);
                let applied = self.replica.apply(&header, None, self.now);
                self.log.push((header, None));
                format!("{}..={} {}", base_offset, applied.last_offset, moved(applied.high_watermark))
            }
        }
    }

    fn begin(&mut self, words: &[&str]) -> String {
        let (id, epoch) = Self::producer(words[1]);
        let marker = EndTransactionMarker {
            outcome: Outcome::Abort,
            coordinator_epoch: CoordinatorEpoch(number(words[2]) as i32),
        };
        let header = end_txn_marker(marker, id, epoch, self.now).header;
        match self.replica.check_lease_begin(&header, &marker) {
            Err(error) => error.kafka_name().into(),
            Ok(MarkerVerdict::AlreadyEnded) => "has begun".into(),
            Ok(MarkerVerdict::Append { base_offset, leader_epoch }) => {
                let header = header.stamped(base_offset, leader_epoch);
                self.replica.apply(&header, Some(&marker), self.now);
                self.log.push((header, Some(marker)));
                format!("began at {base_offset}")
            }
        }
    }

    fn leased(&mut self, words: &[&str]) -> String {
        let (producer_id, producer_epoch) = Self::producer(words[1]);
        let lease = Lease { producer_id, producer_epoch };
        let (id, epoch) = words
            .iter()
            .find_map(|word| word.strip_prefix("for="))
            .map_or((producer_id, producer_epoch), Self::producer);
        let mut builder = BatchBuilder::new().producer(id, epoch, Sequence::NONE);
        if id != producer_id {
            builder = builder.transactional();
        }
        for _ in 0..number(words[3]) {
            builder.push(self.now, None, None, &[]);
        }
        let header = builder.build().unwrap().header;
        let place = Offset(number(words[2]));
        match self.replica.check_leased(&lease, &header, place) {
            Err(error) => error.kafka_name().into(),
            Ok(LeaseVerdict::Taken) => {
                let found = self.log.iter().find(|(found, _)| found.base_offset == place);
                if found.is_some_and(|(found, _)| is_retry(&header, place, found)) { "retry" } else { "lost" }
                    .into()
            }
            Ok(LeaseVerdict::Append { base_offset, leader_epoch }) => {
                self.replica.lease_used(&lease, self.now);
                let header = header.stamped(base_offset, leader_epoch);
                let applied = self.replica.apply(&header, None, self.now);
                self.log.push((header, None));
                format!("{}..={}", base_offset, applied.last_offset)
            }
        }
    }

    fn marker(&mut self, words: &[&str]) -> String {
        let (id, epoch) = Self::producer(words[1]);
        let marker = EndTransactionMarker {
            outcome: if words[2] == "abort" { Outcome::Abort } else { Outcome::Commit },
            coordinator_epoch: CoordinatorEpoch(number(words[3]) as i32),
        };
        let version = if words[4] == "v2" { TransactionVersion::V2 } else { TransactionVersion::V1 };
        let header = end_txn_marker(marker, id, epoch, self.now).header;
        let started = words.iter().find_map(|word| word.strip_prefix("started="));
        let started = started.map(|at| Timestamp(at.parse().unwrap()));
        let current_leader_epoch = words.iter().find_map(|word| word.strip_prefix("to="));
        let current_leader_epoch = current_leader_epoch.map(|epoch| LeaderEpoch(epoch.parse().unwrap()));
        let context = MarkerContext { version, started, current_leader_epoch };
        let answer = match self.replica.check_marker(&header, &marker, &context) {
            Err(error) => return error.kafka_name().into(),
            Ok(MarkerVerdict::AlreadyEnded) => "already ended".into(),
            Ok(MarkerVerdict::Append { base_offset, leader_epoch }) => {
                let header = header.stamped(base_offset, leader_epoch);
                let applied = self.replica.apply(&header, Some(&marker), self.now);
                self.log.push((header, Some(marker)));
                match applied.completed {
                    None => format!("{base_offset} ends nothing"),
                    Some(done) => format!(
                        "{} {}..={} lso {}",
                        if done.aborted { "aborted" } else { "committed" },
                        done.first_offset,
                        done.last_offset,
                        done.last_stable_offset
                    ),
                }
            }
        };
        if let Some(started) = started {
            self.replica.transaction_ended(&header, started);
        }
        answer
    }
}
