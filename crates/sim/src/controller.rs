//! A controller: the real [`Node`] with its Raft log on a simulated disk.

use std::{cell::RefCell, collections::BTreeMap, convert::Infallible, path::Path, rc::Rc, time::Duration};

use bytes::Bytes;
use semel_control::{
    Codec, Config, Node, NodeConfig, NodeError, Output, Reply, Request,
    log_store::Key,
    node::{Member, Moment},
    recovery::Recovery,
};
use semel_env::{Disk as _, sim::SimDisk};
use semel_metadata::{self as metadata, ClusterImage, Configs, NodeVersion, Record};
use semel_model::{ControllerId, MetadataIndex};
use semel_raft_store::RaftStore;

use crate::{
    message::{Datagram, Message},
    world::{NodeId, StreamId, Timer, World},
};

/// One of Raft's ticks.
const TICK: Duration = Duration::from_millis(50);
/// A watcher that lacks more changes than this gets the image.
const CHANGES_MAX: u64 = 1000;

/// Stands for the formats, which are the real shell's: bytes are the numbers of what lies here.
#[derive(Clone, Debug, Default)]
pub(crate) struct Arena {
    batches: Rc<RefCell<Vec<Vec<Record>>>>,
    images: Rc<RefCell<Vec<ClusterImage>>>,
}

fn keep<V>(list: &RefCell<Vec<V>>, value: V) -> Bytes {
    list.borrow_mut().push(value);
    Bytes::copy_from_slice(&(list.borrow().len() - 1).to_be_bytes())
}

fn kept<V: Clone>(list: &RefCell<Vec<V>>, bytes: &Bytes) -> V {
    let number = bytes.iter().fold(0, |number, byte| number << 8 | usize::from(*byte));
    list.borrow()[number].clone()
}

impl Codec for Arena {
    type Error = Infallible;
    fn encode_batch(&self, records: &[Record]) -> Bytes {
        keep(&self.batches, records.to_vec())
    }
    fn decode_batch(&self, bytes: Bytes) -> Result<Vec<Record>, Infallible> {
        Ok(kept(&self.batches, &bytes))
    }
    fn encode_image(&self, image: &ClusterImage) -> Bytes {
        keep(&self.images, image.clone())
    }
    fn decode_image(&self, bytes: Bytes) -> Result<ClusterImage, Infallible> {
        Ok(kept(&self.images, &bytes))
    }
}

/// Who waits for an answer.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Caller {
    /// A sign of life on that stream.
    Beat(StreamId, Member),
    /// A question of its own.
    Question(NodeId, u64),
    Nobody,
}

/// A controller process, or the place of one.
pub(crate) struct Controller {
    pub(crate) me: NodeId,
    voters: u8,
    arena: Arena,
    disk: SimDisk,
    /// Whether its disk says that it may vote.
    pub(crate) is_admitted: bool,
    /// A copy of its log's file, and the metadata that is in it.
    backup: Option<(Vec<u8>, ClusterImage)>,
    running: Option<Running>,
}

type SimNode = Node<RaftStore<SimDisk>, Arena, Caller>;

struct Running {
    node: SimNode,
    /// Streams by which members show that they live.
    members: BTreeMap<StreamId, Member>,
    /// Streams that watch, with the next change each is to get.
    watchers: BTreeMap<StreamId, MetadataIndex>,
}

fn id(node: NodeId) -> ControllerId {
    ControllerId(u64::from(node.0) + 1)
}

fn node(id: ControllerId) -> NodeId {
    NodeId(u8::try_from(id.0 - 1).unwrap_or(u8::MAX))
}

impl Controller {
    pub(crate) fn new(me: NodeId, voters: u8, arena: Arena, disk: SimDisk) -> Self {
        Self { me, voters, arena, disk, is_admitted: false, backup: None, running: None }
    }

    pub(crate) fn start(&mut self, world: &mut World) {
        let mut config =
            NodeConfig::new(id(self.me), (1..=u64::from(self.voters)).map(ControllerId).collect());
        // One tick wide: raft-rs draws from the thread's entropy, and a seed must be one run.
        let first = 10 + 3 * self.me.at();
        config.election_ticks = (first, first + 1);
        config.snapshot_entries = 64;
        config.keep_entries = 16;
        let settings = Config {
            session_timeout: world.settings.session_timeout,
            disconnect_grace: Duration::from_millis(500),
            ..Config::default()
        };
        let (disk, dir) = (self.disk.clone(), Path::new("/"));
        let store = match disk.file_len(&dir.join(semel_raft_store::FILE_NAME)) {
            Ok(_) => RaftStore::open(disk, dir, false),
            Err(_) => RaftStore::create(disk, dir, BTreeMap::<Key, Bytes>::new()),
        };
        let store = match store {
            Ok(store) => store,
            Err(error) => return world.truth.fail("a controller's store opens", None, error.to_string()),
        };
        match Node::new(config, settings, store, self.arena.clone()) {
            Ok(node) => {
                self.running = Some(Running { node, members: BTreeMap::new(), watchers: BTreeMap::new() });
                world.machines[self.me.at()].is_up = true;
                world.timer(self.me, TICK, Timer::Tick);
                self.advance(world);
            }
            Err(error) => world.truth.fail("a controller starts again", None, error.to_string()),
        }
    }

    /// The process ends. With the power goes what was not synced.
    pub(crate) fn stop(&mut self, power_cut: bool) {
        self.running = None;
        if power_cut { self.disk.crash() } else { self.disk.kill() }
    }

    /// Of one that is stopped.
    pub(crate) fn replace_disk(&mut self, disk: SimDisk) {
        (self.disk, self.is_admitted) = (disk, false);
    }

    /// Copies its log while it runs.
    pub(crate) fn back_up(&mut self) {
        let bytes = self.disk.read(&Path::new("/").join(semel_raft_store::FILE_NAME), u64::MAX);
        self.backup = bytes.ok().zip(self.image().cloned());
    }

    /// Whether its backup has every partition as it is now. An older one may name replicas as in sync that are not: the operator is
    /// told that records can be lost then.
    pub(crate) fn has_usable_backup(&self) -> bool {
        let (Some((_, then)), Some(now)) = (&self.backup, self.image()) else { return false };
        now.topics().flat_map(|topic| topic.iter()).all(|(id, state)| then.partition(id) == Some(state))
    }

    /// `semel-controller --recover --accept-loss` on the backup, of one that is stopped and has a new disk.
    pub(crate) fn restore(&mut self, world: &mut World) {
        let Some((bytes, _)) = self.backup.take() else { return };
        let dir = Path::new("/");
        let restore = || -> Result<(), Box<dyn std::error::Error>> {
            self.disk.write_atomic(&dir.join(semel_raft_store::FILE_NAME), &bytes)?;
            let recovery = Recovery::read(RaftStore::open(self.disk.clone(), dir, false)?, &self.arena)?;
            Ok(recovery.commit(&self.arena, id(self.me), "")?)
        };
        if let Err(error) = restore() {
            world.truth.fail("a backup can be restored", None, error.to_string());
        }
    }

    /// What it has applied.
    pub(crate) fn image(&self) -> Option<&ClusterImage> {
        self.running.as_ref().map(|running| running.node.image())
    }

    fn moment(&self, world: &mut World) -> Moment {
        let entropy = u128::from(world.random.next()) << 64 | u128::from(world.random.next());
        Moment { wall: world.wall(self.me), monotonic: world.now, entropy }
    }

    pub(crate) fn tick(&mut self, world: &mut World) {
        let moment = self.moment(world);
        let Some(running) = &mut self.running else { return };
        if let Err(error) = running.node.tick(&moment) {
            world.truth.fail("a controller goes on", None, error.to_string());
        }
        world.timer(self.me, TICK, Timer::Tick);
        self.advance(world);
    }

    pub(crate) fn datagram(&mut self, from: NodeId, body: Datagram, world: &mut World) {
        match body {
            Datagram::Raft { bytes, .. } => {
                let Some(running) = &mut self.running else { return };
                if let Err(error) = running.node.receive(&bytes) {
                    let refused = || format!("refused a message of {from}: {error}");
                    world.history.note(world.now, Some(self.me), None, refused);
                }
                self.advance(world);
            }
            // A late repetition would give a deleted topic's name to another.
            Datagram::Ask(_, request)
                if matches!(*request, Request::CreateTopics(_))
                    && self.image().is_some_and(|image| image.trash().next().is_some()) => {}
            Datagram::Ask(number, request) => {
                self.request(*request, Caller::Question(from, number), world);
            }
            Datagram::Links(reporter, unreachable) => {
                self.call(world, |node, moment| {
                    node.report_links(moment, reporter, &unreachable, Caller::Nobody)
                });
            }
            Datagram::Moves(change) => {
                self.call(world, |node, moment| node.change_auto_moves(moment, &change, Caller::Nobody))
            }
            Datagram::Answer(..) | Datagram::Ping(..) | Datagram::Pong(..) => {}
        }
    }

    /// What became of a snapshot that this controller sent.
    pub(crate) fn snapshot_sent(&mut self, to: NodeId, is_delivered: bool) {
        if let Some(running) = &mut self.running {
            running.node.snapshot_sent(id(to), is_delivered);
        }
    }

    fn request(&mut self, request: Request, caller: Caller, world: &mut World) {
        let minimum = world.settings.min_isr_of_files();
        self.call(world, |node, moment| match (&request, minimum) {
            (Request::Heartbeat(_), Some(minimum)) => {
                let file = Configs::unit("min.insync.replicas".into(), minimum.to_string().into());
                node.request_from(moment, NodeVersion::own(), file, request, caller)
            }
            _ => node.request(moment, request, caller),
        });
    }

    fn call(&mut self, world: &mut World, call: impl FnOnce(&mut SimNode, &Moment) -> Result<(), NodeError>) {
        let moment = self.moment(world);
        let Some(running) = &mut self.running else { return };
        if let Err(error) = call(&mut running.node, &moment) {
            world.truth.fail("a controller goes on", None, error.to_string());
        }
        self.advance(world);
    }

    pub(crate) fn receive(&mut self, stream: StreamId, message: Message, world: &mut World) {
        match message {
            Message::Beat(beat) => {
                let member = Member::Broker(beat.broker, beat.epoch);
                self.request(Request::Heartbeat(beat), Caller::Beat(stream, member), world);
            }
            Message::CoordinatorBeat(beat) => {
                let member = Member::Coordinator(beat.id);
                self.request(Request::CoordinatorBeat(beat), Caller::Beat(stream, member), world);
            }
            Message::Watch(after) => self.watch(stream, after, world),
            Message::End => self.broken(stream, world),
            _ => {}
        }
    }

    fn watch(&mut self, stream: StreamId, after: MetadataIndex, world: &mut World) {
        let Some(running) = &mut self.running else { return };
        let image = running.node.image();
        let changes = if after == MetadataIndex::ZERO && image.index() > after {
            None
        } else {
            running.node.changes_after(after, CHANGES_MAX).unwrap_or_default()
        };
        let mut next = after.next();
        match changes {
            Some(changes) => {
                for delta in changes {
                    next = delta.index.next();
                    world.send(self.me, stream, Message::Metadata(Box::new(metadata::Message::Delta(delta))));
                }
            }
            // It has heard more than this controller: it waits for what is new to it.
            None if image.index() < next => {}
            None => {
                next = image.index().next();
                let image = image.clone();
                world.send(self.me, stream, Message::Metadata(Box::new(metadata::Message::Image(image))));
            }
        }
        running.watchers.insert(stream, next);
    }

    pub(crate) fn broken(&mut self, stream: StreamId, world: &mut World) {
        let moment = self.moment(world);
        let Some(running) = &mut self.running else { return };
        running.watchers.remove(&stream);
        if let Some(member) = running.members.remove(&stream) {
            if let Err(error) = running.node.stream_closed(&moment, member) {
                world.truth.fail("a controller goes on", None, error.to_string());
            }
            self.advance(world);
        }
    }

    fn advance(&mut self, world: &mut World) {
        let moment = self.moment(world);
        let Some(running) = &mut self.running else { return };
        let Output { messages, ended, published, leadership, .. } = match running.node.advance(&moment) {
            Ok(output) => output,
            Err(error) => return world.truth.fail("a controller goes on", None, error.to_string()),
        };
        self.is_admitted = running.node.is_admitted();
        if let Some(leadership) = leadership {
            world.history.note(world.now, Some(self.me), None, || format!("{leadership:?}"));
        }
        for message in messages {
            let body = Datagram::Raft { bytes: message.bytes, is_snapshot: message.is_snapshot };
            world.cast(self.me, node(message.to), body);
        }
        for message in &published {
            self.publish(message, world);
        }
        for (caller, answer) in ended {
            self.answer(caller, answer, world);
        }
    }

    fn publish(&mut self, message: &metadata::Message, world: &mut World) {
        let Some(running) = &mut self.running else { return };
        let index = match message {
            metadata::Message::Delta(delta) => {
                world.truth.published(delta);
                world.history.note(world.now, Some(self.me), None, || format!("applied {delta:?}"));
                delta.index
            }
            metadata::Message::Image(image) => image.index(),
        };
        for (stream, next) in &mut running.watchers {
            if index >= *next {
                *next = index.next();
                world.send(self.me, *stream, Message::Metadata(Box::new(message.clone())));
            }
        }
    }

    fn answer(&mut self, caller: Caller, answer: Result<Reply, semel_control::Error>, world: &mut World) {
        let moment = self.moment(world);
        let Some(running) = &mut self.running else { return };
        let status = running.node.status();
        let leader = status.leadership.leader.map(node).filter(|leader| *leader != self.me);
        match caller {
            Caller::Nobody => {}
            Caller::Question(from, number) => {
                world.cast(self.me, from, Datagram::Answer(number, Box::new(answer), leader));
            }
            Caller::Beat(stream, member) => match answer {
                Ok(reply) => {
                    let answer = match reply {
                        Reply::Heartbeat(answer) => Message::BeatAnswer(answer, status.committed),
                        Reply::Coordinator(answer) => Message::CoordinatorAnswer(answer, status.committed),
                        _ => return,
                    };
                    if running.members.get(&stream) != Some(&member) {
                        running.members.insert(stream, member);
                        running.node.stream_opened(&moment, member);
                    }
                    world.send(self.me, stream, answer);
                }
                Err(error) => {
                    world.send(self.me, stream, Message::BeatRefused(error, leader));
                    world.close(self.me, stream);
                    self.broken(stream, world);
                }
            },
        }
    }
}
