//! What the coordinator answers, as scripts.
//!
//! A line is a command; its answer is printed behind it, then the id's state: the producer, the epoch before, where it is,
//! what it touches, and what is owed. Commands (`P/E` is producer id and epoch, `C.N` the N-th request of connection C):
//!
//! - `init ID [as=P/E] [timeout=MS] [2pc] [at=C.N]`
//! - `add ID P/E a-0,b-1 [v0|v2] [at=C.N]`, `verify ID P/E a-0,b-1`, `offsets ID P/E GROUP`
//! - `end ID P/E commit|abort [v0|v2] [at=C.N]`, `abort ID`
//! - `marked ID [a-0]` (default: all that is owed), `unknown ID a-0`: results of markers
//! - `wait MS`, `timeout ID`, `expire`: time goes on, timers fire
//! - `reload`: another coordinator reads the log
//! - `list [STATE] [for=MS]`
//!
//! After each line the state is compared with what the log alone gives.

use std::{collections::BTreeSet, fmt::Write as _, sync::Arc};

use expect_test::{Expect, expect};
use semel_model::{
    BrokerEpoch, BrokerId, Millis, PartitionIndex, ProducerEpoch, ProducerId, Timestamp, TopicName,
};
use semel_rsm::{Answer, Ctx, Entry, StateMachine, Stored, TimerOp};

use crate::{
    AbortTransaction, AddOffsets, AddPartitions, Config, Connection, EndTransaction, Error, InitProducer,
    List, MarkerResults, Partition, Producer, Reply, Request, Sent, State, Timer, TransactionVersion,
    Transactions, VerifyPartitions,
};

struct Script {
    state: Transactions,
    log: Vec<Entry>,
    now: Timestamp,
    next_producer_id: i64,
    tickets: u128,
}

fn check(config: Config, expected: Expect) {
    let mut run = Script {
        state: Transactions::new(Arc::new(config)),
        log: Vec::new(),
        now: Timestamp(1_000_000),
        next_producer_id: 1000,
        tickets: 0,
    };
    let mut out = String::new();
    for row in expected.data().trim().lines() {
        // Two spaces separate a command from its expected answer.
        let line = row.trim().split("  ").next().unwrap();
        let answer = run.run(line);
        let id = line.split_whitespace().nth(1).unwrap_or_default();
        writeln!(out, "{line:<35}  {answer:<34} {}", run.show(id)).unwrap();
        run.state.invariants().unwrap();
        run.compare_with_log();
    }
    let lines: Vec<&str> = out.lines().map(str::trim_end).collect();
    expected.assert_eq(&(lines.join("\n") + "\n"));
}

fn producer(word: &str) -> Producer {
    let (id, epoch) = word.split_once('/').unwrap();
    Producer { id: ProducerId(id.parse().unwrap()), epoch: ProducerEpoch(epoch.parse().unwrap()) }
}

fn partitions(word: &str) -> BTreeSet<Partition> {
    word.split(',')
        .map(|name| {
            let (topic, index) = name.rsplit_once('-').unwrap();
            let index = PartitionIndex(index.parse().unwrap());
            Partition { topic: TopicName::new(topic).unwrap(), index }
        })
        .collect()
}

fn option<'a>(words: &[&'a str], name: &str) -> Option<&'a str> {
    words.iter().find_map(|word| word.strip_prefix(name))
}

fn sent(words: &[&str]) -> Option<Sent> {
    let (number, request) = option(words, "at=")?.split_once('.').unwrap();
    let connection =
        Connection { broker: BrokerId(1), broker_epoch: BrokerEpoch(7), number: number.parse().unwrap() };
    Some(Sent { connection, request: request.parse().unwrap() })
}

fn join(partitions: impl IntoIterator<Item = impl ToString>) -> String {
    let names: Vec<_> = partitions.into_iter().map(|partition| partition.to_string()).collect();
    names.join(",")
}

impl Script {
    fn run(&mut self, line: &str) -> String {
        let words: Vec<_> = line.split_whitespace().collect();
        let id = || words[1].into();
        let version = if words.contains(&"v0") { TransactionVersion::V0 } else { TransactionVersion::V2 };
        let request = match words[0] {
            "wait" => {
                self.now = self.now.plus(Millis(words[1].parse().unwrap()));
                return String::new();
            }
            "reload" => {
                self.state = self.replayed();
                return self.ask(Request::Activated);
            }
            "init" => Request::InitProducer(InitProducer {
                id: id(),
                timeout: Millis(option(&words, "timeout=").map_or(60_000, |ms| ms.parse().unwrap())),
                current: option(&words, "as=").map(producer),
                two_phase_commit: words.contains(&"2pc"),
                keep_prepared: false,
                new_producer_id: None,
            }),
            "add" => Request::AddPartitions(AddPartitions {
                id: id(),
                producer: producer(words[2]),
                partitions: partitions(words[3]),
                version,
                sent: sent(&words),
            }),
            "verify" => Request::VerifyPartitions(VerifyPartitions {
                id: id(),
                producer: producer(words[2]),
                partitions: partitions(words[3]),
            }),
            "offsets" => Request::AddOffsets(AddOffsets {
                id: id(),
                producer: producer(words[2]),
                group_id: words[3].into(),
                offsets_partitions: 50,
                version,
                sent: sent(&words),
            }),
            "end" => Request::End(EndTransaction {
                id: id(),
                producer: producer(words[2]),
                commit: words[3] == "commit",
                version,
                new_producer_id: None,
                sent: sent(&words),
            }),
            "abort" => Request::Abort(AbortTransaction { id: id() }),
            "marked" | "unknown" => {
                let named = words.get(2).map(|names| partitions(names));
                let is_meant =
                    |partition: &Partition| named.as_ref().is_none_or(|named| named.contains(partition));
                let markers = self.state.effects().into_iter();
                let markers =
                    markers.filter(|marker| marker.id == id() && is_meant(&marker.partition)).collect();
                Request::MarkerResults(if words[0] == "marked" {
                    MarkerResults { written: markers, ..Default::default() }
                } else {
                    MarkerResults { unknown_topic: markers, ..Default::default() }
                })
            }
            "timeout" => {
                let start = self.state.by_id[&id()].start;
                Request::Fired(Timer::Timeout(
                    id(),
                    start.plus(Millis(-i64::from(words.contains(&"earlier")))),
                ))
            }
            "expire" => Request::Fired(Timer::Expiry),
            "list" => Request::List(List {
                states: words.get(1).and_then(|name| State::parse(name)).into_iter().collect(),
                open_for: option(&words, "for=").map(|ms| Millis(ms.parse().unwrap())),
                ..Default::default()
            }),
            other => panic!("no command {other}"),
        };
        self.ask(request)
    }

    fn ask(&mut self, mut request: Request) -> String {
        self.tickets += 1;
        let ctx = Ctx { now: self.now, position: self.log.len() as u64, entropy: self.tickets };
        let outcome = match self.state.handle(&ctx, request.clone()) {
            Err(Error::ProducerIdNeeded) => {
                // As the role does.
                let fresh = Some(ProducerId(self.next_producer_id));
                self.next_producer_id += 1;
                match &mut request {
                    Request::InitProducer(request) => request.new_producer_id = fresh,
                    Request::End(request) => request.new_producer_id = fresh,
                    other => panic!("{other:?} needs no producer id"),
                }
                return self.ask(request);
            }
            Err(error) => {
                let name = format!("{error:?}");
                return name.split([' ', '(']).next().unwrap().to_owned();
            }
            Ok(outcome) => outcome,
        };
        for record in &outcome.records {
            match Transactions::encode(record) {
                Entry::Soft => {}
                entry => self.log.push(entry),
            }
            self.state.apply(record);
        }
        let mut answer = match outcome.answer {
            Answer::Park(_) => "waits".to_owned(),
            Answer::Now(Reply::Producer(producer)) => producer.to_string(),
            Answer::Now(Reply::Verified(partitions)) => format!("has {}", join(&partitions)),
            Answer::Now(Reply::Listed(listed)) => {
                join(listed.iter().map(|one| format!("{}={}", one.id, one.state)))
            }
            Answer::Now(reply) => format!("{reply:?}"),
        };
        if !outcome.wake.is_empty() {
            write!(answer, ", wakes {}", outcome.wake.len()).unwrap();
        }
        for timer in outcome.timers {
            match timer {
                TimerOp::Set(Timer::Timeout(..), Millis(ms)) => write!(answer, ", timeout in {ms}").unwrap(),
                TimerOp::Set(Timer::Expiry | Timer::Hold(_), Millis(ms)) => {
                    write!(answer, ", look in {ms}").unwrap()
                }
                TimerOp::Cancel(_) => answer.push_str(", no timeout"),
            }
        }
        answer
    }

    fn show(&self, id: &str) -> String {
        let Some(known) = self.state.get(id) else { return String::new() };
        let owed: Vec<_> = self
            .state
            .effects()
            .into_iter()
            .filter(|marker| marker.id.as_str() == id)
            .map(|marker| format!("{}@{}", marker.partition, marker.producer))
            .collect();
        let mut shown = format!("{} last {} {}", known.producer, known.last_epoch, known.state);
        if !known.partitions.is_empty() {
            write!(shown, " {}", join(&known.partitions)).unwrap();
        }
        if !owed.is_empty() {
            write!(shown, " owes {}", owed.join(",")).unwrap();
        }
        shown
    }

    fn replayed(&self) -> Transactions {
        let mut state = Transactions::new(self.state.config.clone());
        for entry in &self.log {
            state.apply(&Transactions::decode(entry.clone()).unwrap().unwrap());
        }
        state
    }

    fn compare_with_log(&self) {
        let replayed = self.replayed();
        assert_eq!(replayed.by_id, self.state.by_id);
        let mut installed = Transactions::new(self.state.config.clone());
        self.state.snapshot().iter().for_each(|record| installed.apply(record));
        assert_eq!((installed.by_id, installed.owed), (replayed.by_id, replayed.owed));
    }
}

#[test]
fn a_producer_of_the_newer_protocol() {
    check(
        Config::default(),
        expect![[r#"
            init t                               1000/0                             1000/0 last -1 Empty
            add t 1000/0 a-0                     Done, timeout in 60000             1000/0 last -1 Ongoing a-0
            add t 1000/0 a-0                     Done                               1000/0 last -1 Ongoing a-0
            add t 1000/0 a-1,b-0                 Done                               1000/0 last -1 Ongoing a-0,a-1,b-0
            verify t 1000/0 a-0,c-0              has a-0                            1000/0 last -1 Ongoing a-0,a-1,b-0
            end t 1000/0 commit                  1000/1, no timeout                 1000/1 last 0 PrepareCommit a-0,a-1,b-0 owes a-0@1000/1,a-1@1000/1,b-0@1000/1
            end t 1000/0 commit                  1000/1                             1000/1 last 0 PrepareCommit a-0,a-1,b-0 owes a-0@1000/1,a-1@1000/1,b-0@1000/1
            end t 1000/0 abort                   InvalidTxnState                    1000/1 last 0 PrepareCommit a-0,a-1,b-0 owes a-0@1000/1,a-1@1000/1,b-0@1000/1
            add t 1000/1 a-0                     waits                              1000/1 last 0 PrepareCommit a-0,a-1,b-0 owes a-0@1000/1,a-1@1000/1,b-0@1000/1
            marked t a-0,a-1                     Done                               1000/1 last 0 PrepareCommit a-0,a-1,b-0 owes b-0@1000/1
            reload                               Done, look in 3600000
            marked t                             Done                               1000/1 last 0 CompleteCommit
            end t 1000/0 commit                  1000/1                             1000/1 last 0 CompleteCommit
            add t 1000/0 a-0                     ProducerFenced                     1000/1 last 0 CompleteCommit
            add t 1000/1 a-0                     Done, timeout in 60000             1000/1 last 0 Ongoing a-0
            end t 1000/0 commit                  ProducerFenced                     1000/1 last 0 Ongoing a-0
            end t 1000/1 abort                   1000/2, no timeout                 1000/2 last 1 PrepareAbort a-0 owes a-0@1000/2
            marked t                             Done                               1000/2 last 1 CompleteAbort
            end t 1000/1 abort                   1000/2                             1000/2 last 1 CompleteAbort
            end t 1000/2 commit                  InvalidTxnState                    1000/2 last 1 CompleteAbort
            end t 1000/2 abort                   1000/3, no timeout                 1000/3 last 2 CompleteAbort
        "#]],
    );
}

#[test]
fn a_producer_of_the_older_protocol() {
    check(
        Config::default(),
        expect![[r#"
            init t                               1000/0                             1000/0 last -1 Empty
            end t 1000/0 commit v0               InvalidTxnState                    1000/0 last -1 Empty
            add t 1000/0 a-0 v0                  Done, timeout in 60000             1000/0 last -1 Ongoing a-0
            offsets t 1000/0 group v0            Done                               1000/0 last -1 Ongoing __consumer_offsets-47,a-0
            end t 1000/0 commit v0               1000/0, no timeout                 1000/0 last -1 PrepareCommit __consumer_offsets-47,a-0 owes __consumer_offsets-47@1000/0,a-0@1000/0
            end t 1000/0 commit v0               1000/0                             1000/0 last -1 PrepareCommit __consumer_offsets-47,a-0 owes __consumer_offsets-47@1000/0,a-0@1000/0
            end t 1000/0 abort v0                InvalidTxnState                    1000/0 last -1 PrepareCommit __consumer_offsets-47,a-0 owes __consumer_offsets-47@1000/0,a-0@1000/0
            verify t 1000/0 a-0                  has                                1000/0 last -1 PrepareCommit __consumer_offsets-47,a-0 owes __consumer_offsets-47@1000/0,a-0@1000/0
            marked t                             Done                               1000/0 last -1 CompleteCommit
            end t 1000/0 commit v0               1000/0                             1000/0 last -1 CompleteCommit
            add t 1000/0 a-0 v0                  Done, timeout in 60000             1000/0 last -1 Ongoing a-0
            end t 1000/0 abort v0                1000/0, no timeout                 1000/0 last -1 PrepareAbort a-0 owes a-0@1000/0
            marked t                             Done                               1000/0 last -1 CompleteAbort
        "#]],
    );
}

#[test]
fn wrong_identities() {
    check(
        Config::default(),
        expect![[r#"
            add t 1/0 a-0                        InvalidProducerIdMapping
            init t timeout=0                     InvalidTransactionTimeout
            init t timeout=-1                    InvalidTransactionTimeout
            init t timeout=900001                InvalidTransactionTimeout
            init t timeout=900000                1000/0                             1000/0 last -1 Empty
            add t 999/0 a-0                      InvalidProducerIdMapping           1000/0 last -1 Empty
            add t 1000/-1 a-0                    ProducerFenced                     1000/0 last -1 Empty
            add t 1000/1 a-0                     ProducerFenced                     1000/0 last -1 Empty
            init t as=1000/0                     1000/1                             1000/1 last 0 Empty
            init t as=1000/0                     1000/1                             1000/1 last 0 Empty
            init t as=1000/-1                    ProducerFenced                     1000/1 last 0 Empty
            init t as=1000/1                     1000/2                             1000/2 last 1 Empty
            init t as=1000/0                     ProducerFenced                     1000/2 last 1 Empty
            init t as=999/0                      ProducerFenced                     1000/2 last 1 Empty
            init t 2pc                           TwoPhaseCommitDisabled             1000/2 last 1 Empty
            abort x                              TransactionalIdNotFound
        "#]],
    );
}

#[test]
fn a_newer_producer_takes_over() {
    check(
        Config::default(),
        expect![[r#"
            init t                               1000/0                             1000/0 last -1 Empty
            add t 1000/0 a-0 v0                  Done, timeout in 60000             1000/0 last -1 Ongoing a-0
            init t                               waits, no timeout                  1000/1 last -1 PrepareAbort a-0 owes a-0@1000/1
            init t as=1000/0                     ProducerFenced                     1000/1 last -1 PrepareAbort a-0 owes a-0@1000/1
            marked t                             Done, wakes 1                      1000/1 last -1 CompleteAbort
            init t                               1000/2                             1000/2 last -1 Empty
            end t 1000/0 commit v0               ProducerFenced                     1000/2 last -1 Empty
            end t 1000/0 commit                  ProducerFenced                     1000/2 last -1 Empty
            add t 1000/0 a-0                     ProducerFenced                     1000/2 last -1 Empty
            init t as=1000/0                     ProducerFenced                     1000/2 last -1 Empty
        "#]],
    );
}

#[test]
fn a_timeout_is_a_span_whatever_the_wall_clock_does() {
    check(
        Config::default(),
        expect![[r#"
            init t timeout=3000                  1000/0                             1000/0 last -1 Empty
            wait 3600000
            add t 1000/0 a-0                     Done, timeout in 3000              1000/0 last -1 Ongoing a-0
            end t 1000/0 commit                  1000/1, no timeout                 1000/1 last 0 PrepareCommit a-0 owes a-0@1000/1
            marked t                             Done                               1000/1 last 0 CompleteCommit
            wait -3600000
            add t 1000/1 a-0                     Done, timeout in 3000              1000/1 last 0 Ongoing a-0
            reload                               Done, look in 3600000, timeout in 3000
            timeout t                            Aborted(true)                      1000/2 last 1 PrepareAbort a-0 owes a-0@1000/2
        "#]],
    );
}

#[test]
fn a_transaction_times_out_and_its_producer_goes_on() {
    check(
        Config::default(),
        expect![[r#"
            init t timeout=5000                  1000/0                             1000/0 last -1 Empty
            add t 1000/0 a-0                     Done, timeout in 5000              1000/0 last -1 Ongoing a-0
            wait 3000
            timeout t earlier                    Aborted(false)                     1000/0 last -1 Ongoing a-0
            reload                               Done, look in 3600000, timeout in 2000
            wait 2000
            timeout t                            Aborted(true)                      1000/1 last 0 PrepareAbort a-0 owes a-0@1000/1
            timeout t                            Aborted(false)                     1000/1 last 0 PrepareAbort a-0 owes a-0@1000/1
            end t 1000/0 commit                  ProducerFenced                     1000/1 last 0 PrepareAbort a-0 owes a-0@1000/1
            init t as=1000/0                     waits                              1000/1 last 0 PrepareAbort a-0 owes a-0@1000/1
            marked t                             Done, wakes 1                      1000/1 last 0 CompleteAbort
            end t 1000/0 commit                  ProducerFenced                     1000/1 last 0 CompleteAbort
            end t 1000/0 abort                   1000/1                             1000/1 last 0 CompleteAbort
            init t as=1000/0                     1000/1                             1000/1 last 0 Empty
            init t as=1000/0                     1000/1                             1000/1 last 0 Empty
            add t 1000/1 a-0                     Done, timeout in 60000             1000/1 last 0 Ongoing a-0
            init t as=1000/0                     ProducerFenced                     1000/1 last 0 Ongoing a-0
            abort t                              Aborted(true), no timeout          1000/2 last 1 PrepareAbort a-0 owes a-0@1000/2
            abort t                              Aborted(false)                     1000/2 last 1 PrepareAbort a-0 owes a-0@1000/2
        "#]],
    );
}

#[test]
fn epochs_run_out() {
    let raise = "init t\n".repeat(32_766) + "init t as=1000/32765";
    let mut script = Script {
        state: Transactions::new(Arc::default()),
        log: Vec::new(),
        now: Timestamp(0),
        next_producer_id: 1000,
        tickets: 0,
    };
    let last = raise.lines().map(|line| script.run(line)).last();
    assert_eq!(last.as_deref(), Some("1000/32766"));
    let mut out = String::new();
    for line in [
        "add t 1000/32766 a-0",
        "end t 1000/32766 commit",
        "end t 1000/32766 commit",
        "add t 1001/0 a-0",
        "marked t",
        "end t 1000/32766 commit",
        "init t as=1000/32766",
        "add t 1001/0 a-0",
        "end t 1000/32766 commit",
    ] {
        let answer = script.run(line);
        writeln!(out, "{line:<25}  {answer:<24} {}", script.show("t")).unwrap();
        script.compare_with_log();
    }
    expect![[r#"
        add t 1000/32766 a-0       Done, timeout in 60000   1000/32766 last 32765 Ongoing a-0
        end t 1000/32766 commit    1001/0, no timeout       1000/32767 last 32766 PrepareCommit a-0 owes a-0@1000/32767
        end t 1000/32766 commit    1001/0                   1000/32767 last 32766 PrepareCommit a-0 owes a-0@1000/32767
        add t 1001/0 a-0           waits                    1000/32767 last 32766 PrepareCommit a-0 owes a-0@1000/32767
        marked t                   Done, wakes 1            1001/0 last 32766 CompleteCommit
        end t 1000/32766 commit    1001/0                   1001/0 last 32766 CompleteCommit
        init t as=1000/32766       1001/0                   1001/0 last 32766 Empty
        add t 1001/0 a-0           Done, timeout in 60000   1001/0 last 32766 Ongoing a-0
        end t 1000/32766 commit    ProducerFenced           1001/0 last 32766 Ongoing a-0
    "#]].assert_eq(&out);
}

#[test]
fn unused_ids_are_forgotten() {
    let config = Config { expiration: Millis(5000), ..Config::default() };
    check(
        config,
        expect![[r#"
            init t                               1000/0                             1000/0 last -1 Empty
            init u                               1001/0                             1001/0 last -1 Empty
            add u 1001/0 a-0                     Done, timeout in 60000             1001/0 last -1 Ongoing a-0
            wait 4999
            expire                               Done, look in 1250
            wait 1
            expire                               Done, look in 1250
            add t 1000/0 a-0                     InvalidProducerIdMapping
            end t 1000/0 commit                  InvalidProducerIdMapping
            init t as=1000/0                     1002/0                             1002/0 last 0 Empty
            init t as=1000/0                     1002/0                             1002/0 last 0 Empty
            list                                 t=Empty,u=Ongoing
            list Ongoing                         u=Ongoing
            list for=6000
        "#]],
    );
}

#[test]
fn a_deleted_topic_needs_no_marker() {
    check(
        Config::default(),
        expect![[r#"
            init t                               1000/0                             1000/0 last -1 Empty
            add t 1000/0 a-0,b-0                 Done, timeout in 60000             1000/0 last -1 Ongoing a-0,b-0
            end t 1000/0 commit                  1000/1, no timeout                 1000/1 last 0 PrepareCommit a-0,b-0 owes a-0@1000/1,b-0@1000/1
            add t 1000/1 a-0                     waits                              1000/1 last 0 PrepareCommit a-0,b-0 owes a-0@1000/1,b-0@1000/1
            unknown t a-0                        Done                               1000/1 last 0 PrepareCommit a-0,b-0 owes b-0@1000/1
            marked t b-0                         Done, wakes 1                      1000/1 last 0 CompleteCommit
        "#]],
    );
}

#[test]
fn late_requests_of_older_clients_are_refused() {
    check(
        Config::default(),
        expect![[r#"
            init t                               1000/0                             1000/0 last -1 Empty
            add t 1000/0 a-0 v0 at=1.2           Done, timeout in 60000             1000/0 last -1 Ongoing a-0
            end t 1000/0 commit v0 at=2.1        1000/0, no timeout                 1000/0 last -1 PrepareCommit a-0 owes a-0@1000/0
            end t 1000/0 commit v0 at=2.2        1000/0                             1000/0 last -1 PrepareCommit a-0 owes a-0@1000/0
            marked t                             Done                               1000/0 last -1 CompleteCommit
            add t 1000/0 a-0 v0 at=2.3           Done, timeout in 60000             1000/0 last -1 Ongoing a-0
            end t 1000/0 commit v0 at=1.3        Unproven                           1000/0 last -1 Ongoing a-0
            end t 1000/0 commit v0 at=2.1        Unproven                           1000/0 last -1 Ongoing a-0
            reload                               Done, look in 3600000, timeout in 60000
            end t 1000/0 commit v0 at=1.3        Unproven                           1000/0 last -1 Ongoing a-0
            end t 1000/0 abort v0 at=2.4         1000/0, no timeout                 1000/0 last -1 PrepareAbort a-0 owes a-0@1000/0
            marked t                             Done                               1000/0 last -1 CompleteAbort
            add t 1000/0 a-0 v0 at=1.3           Unproven                           1000/0 last -1 CompleteAbort
            add t 1000/0 a-0 v0 at=3.2           Unproven                           1000/0 last -1 CompleteAbort
            add t 1000/0 a-0 v0 at=3.3           Done, timeout in 60000             1000/0 last -1 Ongoing a-0
            end t 1000/0 commit v0 at=5.1        1000/0, no timeout                 1000/0 last -1 PrepareCommit a-0 owes a-0@1000/0
            marked t                             Done                               1000/0 last -1 CompleteCommit
            add t 1000/0 a-0 v0 at=4.1           Unproven                           1000/0 last -1 CompleteCommit
        "#]],
    );
}
