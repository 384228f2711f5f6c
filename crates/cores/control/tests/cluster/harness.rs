//! Controllers with their disks and the wire between them, in one thread.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    ops::Range,
    rc::Rc,
    time::Duration,
};

use bytes::Bytes;
use semel_control::{
    Codec, Config, Error, Node, NodeConfig, Output, Reply, Request,
    log_store::{Batch, Key, LogStore},
    node::Moment,
    ops::{
        create_topics::{CreateTopics, NewTopic},
        register_broker::Registered,
    },
};
use semel_metadata::{ClusterImage, Delta, Message, Record, Session};
use semel_model::{ControllerId, MetadataIndex, Timestamp};

use crate::requests;

/// Bytes are numbers of what lies in the arena: formats are the shell's matter.
#[derive(Clone, Default)]
pub(crate) struct Arena {
    pub(crate) batches: Rc<RefCell<Vec<Vec<Record>>>>,
    pub(crate) images: Rc<RefCell<Vec<ClusterImage>>>,
}

pub(crate) fn number(bytes: &[u8]) -> usize {
    u64::from_be_bytes(bytes.try_into().unwrap()) as usize
}

pub(crate) fn keep<V>(list: &RefCell<Vec<V>>, value: V) -> Bytes {
    list.borrow_mut().push(value);
    Bytes::copy_from_slice(&(list.borrow().len() as u64 - 1).to_be_bytes())
}

impl Codec for Arena {
    type Error = Infallible;
    fn encode_batch(&self, records: &[Record]) -> Bytes {
        keep(&self.batches, records.to_vec())
    }
    fn decode_batch(&self, bytes: Bytes) -> Result<Vec<Record>, Infallible> {
        Ok(self.batches.borrow()[number(&bytes)].clone())
    }
    fn encode_image(&self, image: &ClusterImage) -> Bytes {
        keep(&self.images, image.clone())
    }
    fn decode_image(&self, bytes: Bytes) -> Result<ClusterImage, Infallible> {
        Ok(self.images.borrow()[number(&bytes)].clone())
    }
}

/// A disk: what was written, and what survives a crash.
#[derive(Clone, Default)]
pub(crate) struct Disk(Rc<RefCell<(Values, Values)>>);

pub(crate) type Values = BTreeMap<Key, Bytes>;

impl Disk {
    pub(crate) fn crash(&self) {
        let mut disk = self.0.borrow_mut();
        disk.0 = disk.1.clone();
    }
}

impl LogStore for Disk {
    type Error = Infallible;
    fn get(&self, key: Key) -> Result<Option<Bytes>, Infallible> {
        Ok(self.0.borrow().0.get(&key).cloned())
    }
    fn entries(&self, range: Range<u64>, bytes_max: u64) -> Result<Vec<(u64, Bytes)>, Infallible> {
        let mut size = 0;
        let mut found = Vec::new();
        for (key, bytes) in self.0.borrow().0.range(Key::Entry(range.start)..Key::Entry(range.end)) {
            let Key::Entry(index) = key else { unreachable!() };
            size += bytes.len() as u64;
            if size > bytes_max && !found.is_empty() {
                break;
            }
            found.push((*index, bytes.clone()));
        }
        Ok(found)
    }
    fn write(&mut self, batch: Batch) -> Result<(), Infallible> {
        let mut disk = self.0.borrow_mut();
        for range in batch.remove {
            disk.0.retain(|key, _| !matches!(key, Key::Entry(index) if range.contains(index)));
        }
        disk.0.extend(batch.put);
        if batch.sync {
            disk.1 = disk.0.clone();
        }
        Ok(())
    }
}

pub(crate) type TestNode = Node<Disk, Arena, u32>;

pub(crate) struct Cluster {
    pub(crate) arena: Arena,
    pub(crate) disks: Vec<Disk>,
    pub(crate) nodes: Vec<Option<TestNode>>,
    /// How many of them the cluster begins with; the others join.
    pub(crate) first_voters: usize,
    /// Removed and switched off, disk and all.
    pub(crate) gone: BTreeSet<usize>,
    /// What each node's watchers have seen in this life.
    pub(crate) watchers: Vec<Session>,
    /// On the way: to whom, and when it may arrive.
    pub(crate) wire: Vec<(usize, usize, Bytes, bool)>,
    /// Pairs that do not hear each other.
    pub(crate) cut: BTreeSet<(usize, usize)>,
    /// Everything ever committed, by index: whoever tells it first, all others must agree.
    pub(crate) history: BTreeMap<u64, Delta>,
    pub(crate) answers: BTreeMap<u32, Result<Reply, Error>>,
    pub(crate) random: u64,
    pub(crate) now: Duration,
    pub(crate) tick: u64,
}

impl Cluster {
    pub(crate) fn new(count: usize, seed: u64) -> Self {
        let mut cluster = Self {
            arena: Arena::default(),
            disks: Vec::new(),
            nodes: Vec::new(),
            first_voters: count,
            gone: BTreeSet::new(),
            watchers: Vec::new(),
            wire: Vec::new(),
            cut: BTreeSet::new(),
            history: BTreeMap::new(),
            answers: BTreeMap::new(),
            random: seed | 1,
            now: Duration::ZERO,
            tick: 0,
        };
        (0..count).for_each(|_| cluster.add_place());
        (0..count).for_each(|at| cluster.start(at));
        cluster
    }

    /// A cluster in which broker 1 is alive, and its leader.
    pub(crate) fn with_broker(count: usize, seed: u64) -> (Self, usize) {
        let mut cluster = Self::new(count, seed);
        let (leader, _) = cluster.elect();
        bring_up_broker(&mut cluster, leader);
        (cluster, leader)
    }

    /// Runs rounds without random message loss.
    pub(crate) fn rounds(&mut self, count: usize) {
        (0..count).for_each(|_| self.round(0));
    }

    /// Cuts a node off from all others, in both directions.
    pub(crate) fn isolate(&mut self, at: usize) {
        self.cut.extend((0..self.nodes.len()).flat_map(|other| [(at, other), (other, at)]));
    }

    fn add_place(&mut self) {
        self.disks.push(Disk::default());
        self.nodes.push(None);
        self.watchers.push(Session::new());
    }

    /// A controller that joins, with an empty disk; the cluster knows nothing of it yet.
    pub(crate) fn start_another(&mut self) -> usize {
        self.add_place();
        self.start(self.nodes.len() - 1);
        self.nodes.len() - 1
    }

    pub(crate) fn start(&mut self, at: usize) {
        self.start_as(at, at >= self.first_voters);
    }

    pub(crate) fn start_as(&mut self, at: usize, joins: bool) {
        let ids: BTreeSet<_> = (1..=self.first_voters as u64).map(ControllerId).collect();
        let mut config = NodeConfig::new(id(at), ids.clone());
        config.joins = joins;
        config.addresses = ids.into_iter().chain([id(at)]).map(|id| (id, address(id))).collect();
        // One tick wide: raft-rs draws from the thread's entropy, and this test must be one run per seed.
        config.election_ticks = (10 + 3 * at, 11 + 3 * at);
        config.snapshot_entries = 12;
        config.keep_entries = 4;
        let node = Node::new(config, Config::default(), self.disks[at].clone(), self.arena.clone()).unwrap();
        self.watchers[at] = Session::new();
        // A watcher that starts with the node begins with its image.
        self.watchers[at].receive(Message::Image(node.image().clone())).unwrap();
        self.nodes[at] = Some(node);
        self.advance(at);
    }

    pub(crate) fn crash(&mut self, at: usize) {
        self.nodes[at] = None;
        self.disks[at].crash();
        let (lost, kept): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.wire).into_iter().partition(|(_, to, _, _)| *to == at);
        self.wire = kept;
        // As a shell does whose connection breaks: else the sender waits for this snapshot's fate forever.
        for (from, ..) in lost.into_iter().filter(|(.., is_snapshot)| *is_snapshot) {
            if let Some(node) = &mut self.nodes[from] {
                node.snapshot_sent(id(at), false);
            }
        }
    }

    /// A crash that takes the whole disk with it.
    pub(crate) fn lose_disk(&mut self, at: usize) {
        self.crash(at);
        self.disks[at] = Disk::default();
    }

    pub(crate) fn next_random(&mut self) -> u64 {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        self.random
    }

    pub(crate) fn moment(&mut self) -> Moment {
        let entropy = u128::from(self.next_random()) << 64 | u128::from(self.next_random());
        Moment { wall: Timestamp(1), monotonic: self.now, entropy }
    }

    pub(crate) fn advance(&mut self, at: usize) {
        let moment = self.moment();
        let Some(node) = &mut self.nodes[at] else { return };
        let Output { messages, ended, published, .. } = node.advance(&moment).unwrap();
        for message in messages {
            self.wire.push((at, message.to.0 as usize - 1, message.bytes, message.is_snapshot));
        }
        for (token, answer) in ended {
            assert!(self.answers.insert(token, answer).is_none(), "answered twice");
        }
        for message in published {
            if let Message::Delta(delta) = &message {
                let first = self.history.entry(delta.index.0).or_insert_with(|| delta.clone());
                assert_eq!(first, delta, "two nodes committed different entries");
            }
            self.watchers[at].receive(message).unwrap();
        }
    }

    pub(crate) fn request(&mut self, at: usize, request: Request, token: u32) {
        let moment = self.moment();
        if let Some(node) = &mut self.nodes[at] {
            node.request(&moment, request, token).unwrap();
            self.advance(at);
        }
    }

    /// One tick: messages of the last one arrive unless they are lost.
    pub(crate) fn round(&mut self, loss_percent: u64) {
        self.tick += 1;
        self.now += Duration::from_millis(50);
        for (from, to, bytes, is_snapshot) in std::mem::take(&mut self.wire) {
            // Some changes name controllers that nobody ever started.
            let is_lost = to >= self.nodes.len()
                || self.cut.contains(&(from, to))
                || self.next_random() % 100 < loss_percent;
            if is_snapshot && let Some(node) = &mut self.nodes[from] {
                node.snapshot_sent(id(to), !is_lost);
            }
            if !is_lost && let Some(node) = &mut self.nodes[to] {
                node.receive(&bytes).unwrap();
                self.advance(to);
            }
        }
        for at in 0..self.nodes.len() {
            let moment = self.moment();
            if let Some(node) = &mut self.nodes[at] {
                node.tick(&moment).unwrap();
                self.advance(at);
            }
        }
        let mut leaders = BTreeMap::new();
        for node in self.nodes.iter().flatten() {
            let status = node.status();
            if status.leadership.is_active {
                let epoch = status.leadership.controller_epoch;
                assert!(
                    leaders.insert(epoch, status.leadership.leader).is_none(),
                    "two leaders of one epoch"
                );
            }
        }
    }

    pub(crate) fn leader(&self) -> Option<usize> {
        let is_leader =
            |node: &&Option<TestNode>| node.as_ref().is_some_and(|node| node.status().leadership.is_active);
        self.nodes.iter().position(|node| is_leader(&node))
    }

    /// Rounds until there is a leader; how many it took.
    pub(crate) fn elect(&mut self) -> (usize, u64) {
        let start = self.tick;
        while self.leader().is_none() {
            assert!(self.tick - start < 400, "no leader");
            self.round(0);
        }
        (self.leader().unwrap(), self.tick - start)
    }

    /// Those that live and that the leader, or whoever knows most, counts among the controllers.
    pub(crate) fn members(&self) -> impl Iterator<Item = &TestNode> {
        let living = || self.nodes.iter().flatten();
        let best = self.leader().and_then(|at| self.nodes[at].as_ref());
        let best = best.or_else(|| living().max_by_key(|node| node.status().applied));
        let members: BTreeSet<ControllerId> =
            best.map(|node| node.quorum().1.iter().map(|replica| replica.id).collect()).unwrap_or_default();
        living().filter(move |node| {
            let own = self.nodes.iter().position(|at| at.as_ref().is_some_and(|at| std::ptr::eq(at, *node)));
            own.is_some_and(|at| members.contains(&id(at)))
        })
    }

    pub(crate) fn statuses(&self) -> Vec<Option<semel_control::node::Status>> {
        self.nodes.iter().map(|node| node.as_ref().map(Node::status)).collect()
    }

    pub(crate) fn settle(&mut self) {
        self.cut.clear();
        for at in 0..self.nodes.len() {
            if self.nodes[at].is_none() && !self.gone.contains(&at) {
                self.start(at);
            }
        }
        let start = self.tick;
        loop {
            let applied: BTreeSet<_> = self
                .members()
                .map(|node| (node.status().applied, node.status().leadership.controller_epoch))
                .collect();
            if applied.len() == 1 && self.leader().is_some() {
                break;
            }
            assert!(self.tick - start < 600, "the cluster does not settle: {:#?}", self.statuses());
            self.round(0);
        }
    }

    pub(crate) fn check_agreement(&self) {
        let images: Vec<&ClusterImage> = self.members().map(|node| node.image()).collect();
        assert!(images.windows(2).all(|pair| pair[0] == pair[1]), "images differ");
        for (node, watcher) in self.nodes.iter().zip(&self.watchers) {
            if let Some(node) = node {
                assert_eq!(node.image(), watcher.image(), "a watcher differs");
            }
        }
        // Raft's voters and those that the metadata tells of are the same.
        for node in self.members() {
            let (_, replicas) = node.quorum();
            let known = node.image().controllers().map(|known| (known.id, known.is_voter));
            let mut replicas: Vec<_> =
                replicas.iter().map(|replica| (replica.id, replica.is_voter)).collect();
            replicas.sort_unstable();
            assert!(known.eq(replicas.iter().copied()), "{replicas:?}");
        }
    }

    pub(crate) fn register(&mut self, at: usize, id: i32, incarnation: u8, token: u32) {
        let request = requests::register(id, incarnation, "h", 1, "h:2");
        self.request(at, Request::RegisterBroker(request), token);
    }
}

pub(crate) fn id(at: usize) -> ControllerId {
    ControllerId(at as u64 + 1)
}

pub(crate) fn address(id: ControllerId) -> String {
    format!("c{id}:1")
}

pub(crate) fn topic(name: String) -> Request {
    let topics = vec![NewTopic { name, partitions: Some(2), ..NewTopic::default() }];
    Request::CreateTopics(CreateTopics { topics, validate_only: false })
}

pub(crate) fn created(answer: &Result<Reply, Error>) -> bool {
    matches!(answer, Ok(Reply::CreatedTopics(created)) if created.results[0].1.is_ok())
}

/// Registers broker 1 and brings it to life; answers its epoch's token range end.
pub(crate) fn bring_up_broker(cluster: &mut Cluster, leader: usize) {
    cluster.register(leader, 1, 1, 900_000);
    while !cluster.answers.contains_key(&900_000) {
        cluster.round(0);
    }
    let Ok(Reply::Registered(Registered { broker_epoch, .. })) = cluster.answers[&900_000].clone() else {
        panic!("{:?}", cluster.answers[&900_000])
    };
    let heartbeat = requests::heartbeat(1, broker_epoch, MetadataIndex(u64::MAX >> 1));
    cluster.request(leader, Request::Heartbeat(heartbeat), 900_001);
    while !cluster.answers.contains_key(&900_001) {
        cluster.round(0);
    }
}

/// Creates a topic at the leader and waits until it is acknowledged.
pub(crate) fn create(cluster: &mut Cluster, leader: usize, token: u32) {
    cluster.request(leader, topic(format!("t{token}")), token);
    let start = cluster.tick;
    while !cluster.answers.contains_key(&token) {
        cluster.round(0);
        assert!(cluster.tick - start < 100, "{token}: {:#?}", cluster.statuses());
    }
    assert!(created(&cluster.answers[&token]), "{:?}", cluster.answers[&token]);
}

/// Rounds without a change until the leader knows that `at` has all.
pub(crate) fn catch_up(cluster: &mut Cluster, leader: usize, at: usize) {
    let start = cluster.tick;
    loop {
        let status = cluster.nodes[leader].as_ref().unwrap().status();
        assert!(status.leadership.is_active);
        let applied = cluster.nodes[at].as_ref().unwrap().status().applied;
        let known = status.voters.iter().chain(&status.observers).find(|known| known.0 == id(at));
        if applied == status.committed && known.and_then(|known| known.1) == Some(status.committed) {
            return;
        }
        assert!(cluster.tick - start < 200, "it does not catch up: {:#?}", cluster.statuses());
        cluster.round(0);
    }
}
