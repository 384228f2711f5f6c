//! Time, the queue of events, and the network: everything that the nodes of a run share.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque},
    fmt,
    sync::Arc,
    time::Duration,
};

use semel_metadata::ClusterImage;
use semel_model::{BrokerId, Offset, Timestamp, TopicPartition};

use crate::{
    Flaw,
    bucket::Bucket,
    history::History,
    message::{Datagram, Message},
    random::Random,
    settings::Settings,
    truth::Truth,
};

/// The wall clock of a node without skew when a run begins, in milliseconds since 1970.
const BEGIN: i64 = 1_700_000_000_000;
/// A message that cannot pass is tried again this often.
const RETRANSMIT: Duration = Duration::from_millis(100);

/// A process: controllers first, then brokers, coordinators of transactions, those of groups, and clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NodeId(pub(crate) u8);

impl NodeId {
    pub(crate) const fn at(self) -> usize {
        self.0 as usize
    }

    pub(crate) const fn bit(self) -> u64 {
        1 << self.0
    }

    /// Where a broker or coordinator says that it is reached.
    pub(crate) fn address(self) -> Arc<str> {
        format!("{}:1", self.0).into()
    }

    /// Who is reached there.
    pub(crate) fn of(address: &str) -> Self {
        let number = address.split(':').next().and_then(|number| number.parse().ok());
        Self(number.unwrap_or(u8::MAX))
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0)
    }
}

/// What a node set a timer for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Timer {
    /// The node starts (again).
    Start,
    /// Of a controller's Raft.
    Tick,
    /// A broker's signs of life, and whatever else it looks after regularly.
    Tend,
    /// A sync ends.
    Flushed(TopicPartition),
    /// A commit of a broker's journal has ended.
    Committed,
    /// A leader has something for the follower of that stream.
    Feed(StreamId),
    /// A follower has something to tell that leader.
    Tell(BrokerId),
    /// A broker goes on with a request for a coordinator.
    Carry(u64),
    /// A coordinator goes on with a shard.
    Shard(u64),
    /// A client goes on.
    Client,
}

/// What happens next.
#[derive(Debug)]
pub(crate) enum Event {
    /// In that life of the node; nothing if it is over.
    Timer(NodeId, u32, Timer),
    /// The next message of a stream toward that end.
    Deliver(StreamId, usize),
    /// That end learns that the stream has broken.
    Broken(StreamId, usize),
    Datagram {
        from: NodeId,
        to: NodeId,
        body: Box<Datagram>,
    },
    /// The next fault of a kind.
    Fault(usize),
    /// A fault is over.
    Mended(u64),
    /// A request reaches the bucket.
    Bucket(u64),
}

#[derive(Debug)]
struct Scheduled {
    at: Duration,
    number: u64,
    event: Event,
}

impl PartialEq for Scheduled {
    fn eq(&self, other: &Self) -> bool {
        self.number == other.number
    }
}
impl Eq for Scheduled {}
impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for Scheduled {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.at, self.number).cmp(&(other.at, other.number))
    }
}

/// A connection between two nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StreamId(pub(crate) u64);

#[derive(Debug)]
struct Stream {
    ends: [End; 2],
}

/// One end, with what is on its way to it.
#[derive(Debug)]
struct End {
    node: NodeId,
    is_open: bool,
    coming: VecDeque<(Duration, Message)>,
    /// Whether an event will look at `coming`.
    is_awaited: bool,
    blocked_since: Option<Duration>,
}

/// Some nodes that others cannot reach.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cut {
    pub(crate) inside: u64,
    /// What leaves them is lost.
    pub(crate) blocks_out: bool,
    /// What comes to them is lost.
    pub(crate) blocks_in: bool,
}

/// A node's clocks and whether it runs.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Machine {
    pub(crate) is_up: bool,
    /// Once it is down, nothing starts it again.
    pub(crate) stays_down: bool,
    pub(crate) life: u32,
    /// Nothing happens there before.
    pub(crate) paused_until: Duration,
    /// Of the wall clock, in milliseconds.
    pub(crate) skew: i64,
    /// What a message from or to it takes in addition.
    pub(crate) lag: Duration,
    /// What a sync takes in addition.
    pub(crate) disk_lag: Duration,
}

/// All that nodes share.
pub(crate) struct World {
    pub(crate) now: Duration,
    pub(crate) random: Random,
    pub(crate) settings: Settings,
    pub(crate) flaw: Option<Flaw>,
    pub(crate) truth: Truth,
    pub(crate) history: History,
    pub(crate) machines: Vec<Machine>,
    pub(crate) cuts: BTreeMap<u64, Cut>,
    /// By dialler and listener: these connections carry nothing, and those that the listener opens work.
    pub(crate) broken_links: BTreeSet<(NodeId, NodeId)>,
    /// How much longer everything takes from the first node to the second.
    pub(crate) slow_links: BTreeMap<(NodeId, NodeId), Duration>,
    /// What each broker tells clients of the cluster, by node.
    pub(crate) images: BTreeMap<NodeId, ClusterImage>,
    /// Where tombstones and markers do not expire yet, as with a `delete.retention.ms` that is long enough for a mirror.
    pub(crate) tombstones_from: BTreeMap<TopicPartition, Offset>,
    /// Where compaction stops under [`Flaw::CleanedToHighWatermark`].
    pub(crate) compaction_bounds: BTreeMap<TopicPartition, Offset>,
    pub(crate) bucket: Bucket,
    queue: BinaryHeap<Reverse<Scheduled>>,
    /// Of events, streams, calls and faults: never given twice.
    numbers: u64,
    streams: BTreeMap<StreamId, Stream>,
    pub(crate) events: u64,
}

impl World {
    pub(crate) fn new(
        random: Random,
        settings: Settings,
        flaw: Option<Flaw>,
        history: History,
        nodes: usize,
    ) -> Self {
        Self {
            now: Duration::ZERO,
            random,
            settings,
            flaw,
            truth: Truth::default(),
            history,
            machines: vec![Machine::default(); nodes],
            cuts: BTreeMap::new(),
            broken_links: BTreeSet::new(),
            slow_links: BTreeMap::new(),
            images: BTreeMap::new(),
            tombstones_from: BTreeMap::new(),
            compaction_bounds: BTreeMap::new(),
            bucket: Bucket::default(),
            queue: BinaryHeap::new(),
            numbers: 0,
            streams: BTreeMap::new(),
            events: 0,
        }
    }

    pub(crate) fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    pub(crate) fn has(&self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }

    pub(crate) fn broker(&self, id: BrokerId) -> NodeId {
        NodeId(self.settings.controllers + u8::try_from(id.get() - 1).unwrap_or(u8::MAX))
    }

    /// What the node's wall clock shows.
    pub(crate) fn wall(&self, node: NodeId) -> Timestamp {
        Timestamp(self.true_time().0 + self.machines[node.at()].skew)
    }

    /// What a wall clock shows that nobody has set.
    pub(crate) fn true_time(&self) -> Timestamp {
        Timestamp(BEGIN + self.monotonic().0)
    }

    /// Every node's monotonic clock, in milliseconds.
    pub(crate) fn monotonic(&self) -> Timestamp {
        Timestamp(i64::try_from(self.now.as_millis()).unwrap_or(i64::MAX))
    }

    pub(crate) fn schedule(&mut self, at: Duration, event: Event) {
        let number = self.number();
        self.queue.push(Reverse(Scheduled { at, number, event }));
    }

    /// Wakes the node after `span`, if it lives on until then.
    pub(crate) fn timer(&mut self, node: NodeId, span: Duration, timer: Timer) {
        let life = self.machines[node.at()].life;
        self.schedule(self.now + span, Event::Timer(node, life, timer));
    }

    /// The next event, if it is due before `end`. Time moves to it.
    pub(crate) fn next(&mut self, end: Duration) -> Option<Event> {
        loop {
            if self.queue.peek().is_none_or(|Reverse(next)| next.at >= end) {
                self.now = end;
                return None;
            }
            let Reverse(Scheduled { at, number, event }) = self.queue.pop()?;
            self.now = at;
            self.events += 1;
            self.history.hash(number ^ u64::try_from(at.as_micros()).unwrap_or(0).rotate_left(32));
            let node = match &event {
                Event::Timer(node, life, _) if self.machines[node.at()].life != *life => continue,
                Event::Timer(node, ..) => Some(*node),
                Event::Datagram { to, .. } => Some(*to),
                Event::Broken(stream, end) => self.streams.get(stream).map(|stream| stream.ends[*end].node),
                // Streams look by themselves.
                Event::Deliver(..) | Event::Fault(_) | Event::Mended(_) | Event::Bucket(_) => None,
            };
            match node.map(|node| self.machines[node.at()].paused_until) {
                Some(until) if until > at => self.schedule(until, event),
                _ => return Some(event),
            }
        }
    }

    pub(crate) fn is_blocked(&self, from: NodeId, to: NodeId) -> bool {
        self.cuts.values().any(|cut| {
            let (leaves, comes) = (cut.inside & from.bit() != 0, cut.inside & to.bit() != 0);
            (leaves && !comes && cut.blocks_out) || (comes && !leaves && cut.blocks_in)
        })
    }

    pub(crate) fn latency(&mut self, from: NodeId, to: NodeId) -> Duration {
        let (low, high) = self.settings.latency;
        let lag = self.machines[from.at()].lag + self.machines[to.at()].lag;
        let lag = if lag.is_zero() { lag } else { self.random.between(Duration::ZERO, lag) };
        self.random.between(low, high) + lag + self.slow_links.get(&(from, to)).copied().unwrap_or_default()
    }

    // Datagrams

    pub(crate) fn cast(&mut self, from: NodeId, to: NodeId, body: Datagram) {
        let latency = self.latency(from, to);
        // A snapshot's fate must be told to its sender, once.
        let is_snapshot = matches!(body, Datagram::Raft { is_snapshot: true, .. });
        let body = Box::new(body);
        if !is_snapshot && self.settings.loss > 0 {
            if self.random.chance(self.settings.loss) {
                return;
            }
            if self.random.chance(self.settings.loss) {
                let later = self.now + self.random.spread(Duration::from_millis(1), Duration::from_secs(20));
                self.schedule(later, Event::Datagram { from, to, body: body.clone() });
            }
        }
        self.schedule(self.now + latency, Event::Datagram { from, to, body });
    }

    // Streams

    pub(crate) fn open(&mut self, from: NodeId, to: NodeId) -> StreamId {
        let id = StreamId(self.number());
        let end = |node, is_open| End {
            node,
            is_open,
            coming: VecDeque::new(),
            is_awaited: false,
            blocked_since: None,
        };
        let is_up = self.machines[to.at()].is_up;
        self.streams.insert(id, Stream { ends: [end(from, true), end(to, is_up)] });
        if !is_up {
            let refused = self.now + self.latency(from, to);
            self.schedule(refused, Event::Broken(id, 0));
        }
        id
    }

    /// Sends from `me`. What is sent on a stream that has ended is lost.
    pub(crate) fn send(&mut self, me: NodeId, id: StreamId, message: Message) {
        self.send_late(me, id, message, Duration::ZERO);
    }

    /// Whether something goes wrong now that does so often in a thousand while faults last. Draws nothing for 0.
    pub(crate) fn goes_wrong(&mut self, in_thousand: u64) -> bool {
        in_thousand > 0 && self.now < self.settings.duration && self.random.chance(in_thousand)
    }

    /// The message takes `delay` longer than the network does.
    pub(crate) fn send_late(&mut self, me: NodeId, id: StreamId, message: Message, delay: Duration) {
        let Some(stream) = self.streams.get(&id) else { return };
        let own = usize::from(stream.ends[0].node != me);
        if !stream.ends[own].is_open {
            return;
        }
        let to = stream.ends[1 - own].node;
        let mut due = self.now + self.latency(me, to) + delay;
        let Some(stream) = self.streams.get_mut(&id) else { return };
        let end = &mut stream.ends[1 - own];
        if let Some((last, _)) = end.coming.back() {
            due = due.max(*last);
        }
        end.coming.push_back((due, message));
        if !std::mem::replace(&mut end.is_awaited, true) {
            self.schedule(due, Event::Deliver(id, 1 - own));
        }
    }

    /// Takes the next message off the stream, if it has come through.
    pub(crate) fn arrive(&mut self, id: StreamId, to: usize) -> Option<(NodeId, Message)> {
        let stream = self.streams.get(&id)?;
        let (from, node) = (stream.ends[1 - to].node, stream.ends[to].node);
        let link = (stream.ends[0].node, stream.ends[1].node);
        let is_blocked = self.is_blocked(from, node) || self.broken_links.contains(&link);
        let paused_until = self.machines[node.at()].paused_until;
        let (now, keep_alive) = (self.now, self.settings.keep_alive);
        let end = &mut self.streams.get_mut(&id)?.ends[to];
        end.is_awaited = false;
        if !end.is_open {
            end.coming.clear();
            return None;
        }
        if is_blocked {
            let since = *end.blocked_since.get_or_insert(now);
            if now - since > keep_alive {
                self.reset(id);
                return None;
            }
        } else if paused_until <= now {
            end.blocked_since = None;
            let (_, message) = end.coming.pop_front()?;
            if let Some((due, _)) = end.coming.front() {
                let due = (*due).max(now);
                end.is_awaited = true;
                self.schedule(due, Event::Deliver(id, to));
            }
            if matches!(message, Message::End) {
                end_of(&mut self.streams, id, to);
            }
            return Some((node, message));
        }
        end.is_awaited = true;
        let again = if is_blocked { now + RETRANSMIT } else { paused_until };
        self.schedule(again, Event::Deliver(id, to));
        None
    }

    /// `me` closes the stream; the other end learns it after what was sent before.
    pub(crate) fn close(&mut self, me: NodeId, id: StreamId) {
        self.send(me, id, Message::End);
        let Some(stream) = self.streams.get(&id) else { return };
        let own = usize::from(stream.ends[0].node != me);
        end_of(&mut self.streams, id, own);
    }

    /// Both ends learn, each at its time, that the stream is broken. What is on its way may be lost.
    pub(crate) fn reset(&mut self, id: StreamId) {
        for end in 0..2 {
            let at = self.now + self.random.spread(Duration::from_millis(1), Duration::from_secs(4));
            self.schedule(at, Event::Broken(id, end));
        }
    }

    /// Ends this end of the stream; who must be told, if it was open.
    pub(crate) fn broken(&mut self, id: StreamId, end: usize) -> Option<NodeId> {
        let stream = self.streams.get(&id)?;
        let told = stream.ends[end].is_open.then_some(stream.ends[end].node);
        end_of(&mut self.streams, id, end);
        told
    }

    /// A node is gone. Its peers learn it at once or, if nobody is there to tell them, late.
    pub(crate) fn vanish(&mut self, node: NodeId, silently: bool) {
        let machine = &mut self.machines[node.at()];
        machine.is_up = false;
        machine.life += 1;
        machine.paused_until = Duration::ZERO;
        let streams: Vec<(StreamId, usize)> = self
            .streams
            .iter()
            .filter_map(|(id, stream)| Some((*id, stream.ends.iter().position(|end| end.node == node)?)))
            .collect();
        for (id, own) in streams {
            end_of(&mut self.streams, id, own);
            let latest = if silently { self.settings.keep_alive } else { Duration::from_millis(4) };
            let at = self.now + self.random.spread(Duration::from_millis(1), latest);
            self.schedule(at, Event::Broken(id, 1 - own));
        }
    }

    /// A stream between any two nodes, if there is one.
    pub(crate) fn any_stream(&mut self) -> Option<StreamId> {
        if self.streams.is_empty() {
            return None;
        }
        let at = self.random.index(self.streams.len());
        self.streams.keys().nth(at).copied()
    }
}

fn end_of(streams: &mut BTreeMap<StreamId, Stream>, id: StreamId, end: usize) {
    let Some(stream) = streams.get_mut(&id) else { return };
    stream.ends[end].is_open = false;
    stream.ends[end].coming.clear();
    if stream.ends.iter().all(|end| !end.is_open) {
        streams.remove(&id);
    }
}
