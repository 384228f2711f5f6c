//! A shard with its log, clock and timers, for tests that make their own requests.

use std::{collections::BTreeMap, sync::Arc};

use semel_metadata::{ClusterImage, Record as MetadataRecord, testing::grow_topic};
use semel_model::{Millis, Timestamp, TopicId};
use semel_rsm::{Ctx, Driver, Ended, Entry, Limits, Step, Stored, TimerOp};

use super::{pop_due, replay};
use crate::{Config, Error, Group, Reply, Request, Timer};

pub(crate) struct Shard {
    pub(crate) driver: Driver<Group, u64>,
    pub(crate) config: Arc<Config>,
    pub(crate) now: Timestamp,
    pub(crate) calls: u64,
    pub(crate) timers: BTreeMap<Timer, Timestamp>,
    pub(crate) log: Vec<Entry>,
    pub(crate) image: ClusterImage,
    /// Parked calls that were answered later.
    pub(crate) woken: Vec<(u64, Result<Reply, Error>)>,
}

impl Shard {
    pub(crate) fn new(config: Config) -> Self {
        let config = Arc::new(config);
        let limits = Limits { in_flight: 10, parked: 1000 };
        let mut shard = Self {
            driver: Driver::new(Group::new(config.clone()), limits),
            config,
            now: Timestamp(1_000_000),
            calls: 0,
            timers: BTreeMap::new(),
            log: Vec::new(),
            image: crate::testing::cluster(),
            woken: Vec::new(),
        };
        shard.activate();
        shard
    }

    fn activate(&mut self) {
        self.driver.activate().unwrap();
        self.ask(Request::Activated(self.image.clone().into())).unwrap();
    }

    /// `Err(None)`: parked.
    pub(crate) fn call(&mut self, request: Request) -> Result<Reply, Option<Error>> {
        self.calls += 1;
        let call = self.calls;
        let ctx = Ctx { now: self.now, position: self.log.len() as u64, entropy: u128::from(call) * 1000 };
        let (batch, mut step) = self.driver.handle(&ctx, request, call);
        if let Some(batch) = batch {
            self.log.extend(batch.records.iter().map(Group::encode).filter(|entry| *entry != Entry::Soft));
            let number = batch.number;
            let later = self.driver.committed(number).unwrap();
            step.ended.extend(later.ended);
            step.timers.extend(later.timers);
        }
        self.take(step);
        let at = self.woken.iter().position(|(one, _)| *one == call).ok_or(None)?;
        match self.woken.remove(at).1 {
            Ok(Reply::Refused(error)) | Err(error) => Err(Some(error)),
            Ok(reply) => Ok(reply),
        }
    }

    pub(crate) fn ask(&mut self, request: Request) -> Result<Reply, Error> {
        self.call(request).map_err(|error| error.expect("answered at once"))
    }

    fn take(&mut self, step: Step<Group, u64>) {
        for timer in step.timers {
            match timer {
                TimerOp::Set(timer, after) => self.timers.insert(timer, self.now.plus(after)),
                TimerOp::Cancel(timer) => self.timers.remove(&timer),
            };
        }
        for (call, ended) in step.ended {
            let Ended::Answered(result) = ended else { panic!("call {call} ended without an answer") };
            self.woken.push((call, result));
        }
    }

    pub(crate) fn wait(&mut self, millis: i64) {
        let end = self.now.plus(Millis(millis));
        while let Some((timer, at)) = pop_due(&mut self.timers, end) {
            self.now = at.max(self.now);
            self.ask(Request::Fired(timer)).unwrap();
        }
        self.now = end;
    }

    /// Another owner reads the log; its state must be this one's.
    pub(crate) fn fail_over(&mut self) {
        let replayed = replay(&self.config, &self.log);
        assert_eq!(
            replayed.snapshot(),
            self.driver.committed_state().snapshot(),
            "the log gives another state"
        );
        let step = self.driver.fence();
        assert!(step.ended.is_empty(), "the tests here park nobody");
        self.timers.clear();
        self.driver = Driver::new(replayed, Limits { in_flight: 10, parked: 1000 });
        self.activate();
    }

    /// The cluster's topics are these from now on; one that was there keeps its id.
    pub(crate) fn topics(&mut self, topics: &[(&str, i32)]) {
        let mut image = self.image.clone();
        for topic in self.image.topics().filter(|topic| {
            !topic.name.is_internal() && !topics.iter().any(|(name, _)| *name == topic.name.as_str())
        }) {
            image.apply(image.index().next(), &MetadataRecord::TopicRemoved { id: topic.id });
        }
        for (name, count) in topics {
            if self.image.topic_by_name(name).is_none() {
                self.calls += 1;
            }
            let new_id = TopicId::from_bytes(u128::from(1_000 + self.calls).to_be_bytes());
            grow_topic(&mut image, name, new_id, *count);
        }
        self.image = image.clone();
        self.ask(Request::Metadata(image.into())).unwrap();
    }
}
