//! Single calls to other nodes, one attempt each: over one connection to each node, until the answer comes, or no answer can
//! come any more (gRPC's unary calls).

use std::{collections::BTreeMap, time::Duration};

use crate::{
    message::Message,
    world::{NodeId, StreamId, World},
};

/// Calls under way. `T` says what each is for.
pub(super) struct Calls<T> {
    me: NodeId,
    streams: BTreeMap<NodeId, StreamId>,
    out: BTreeMap<u64, Call<T>>,
}

struct Call<T> {
    what: T,
    to: NodeId,
    through: StreamId,
    until: Duration,
}

impl<T> Calls<T> {
    pub(super) fn new(me: NodeId) -> Self {
        Self { me, streams: BTreeMap::new(), out: BTreeMap::new() }
    }

    /// `message` gets the call's number.
    pub(super) fn make(
        &mut self,
        to: NodeId,
        what: T,
        within: Duration,
        message: impl FnOnce(u64) -> Message,
        world: &mut World,
    ) {
        let through = *self.streams.entry(to).or_insert_with(|| world.open(self.me, to));
        let call = world.number();
        self.out.insert(call, Call { what, to, through, until: world.now + within });
        world.send(self.me, through, message(call));
    }

    /// What the answer is to, and from whom; `None` if nobody waits for it.
    pub(super) fn answered(&mut self, call: u64) -> Option<(T, NodeId)> {
        self.out.remove(&call).map(|call| (call.what, call.to))
    }

    /// Takes back what is not wanted any more.
    pub(super) fn cancel(&mut self, is_it: impl Fn(&T) -> bool, world: &mut World) {
        self.take(|call| is_it(&call.what), world);
    }

    /// Those whose time is over.
    pub(super) fn late(&mut self, world: &mut World) -> Vec<(T, NodeId)> {
        let now = world.now;
        self.take(|call| call.until <= now, world)
    }

    fn take(&mut self, is_it: impl Fn(&Call<T>) -> bool, world: &mut World) -> Vec<(T, NodeId)> {
        let gone: Vec<u64> = self.out.iter().filter(|(_, call)| is_it(call)).map(|(call, _)| *call).collect();
        let gone = gone.into_iter().filter_map(|number| {
            let call = self.out.remove(&number)?;
            world.send(self.me, call.through, Message::TakeBack(number));
            Some((call.what, call.to))
        });
        gone.collect()
    }

    /// Those that will not be answered, if it was one of these connections.
    pub(super) fn broken(&mut self, stream: StreamId) -> Vec<(T, NodeId)> {
        self.streams.retain(|_, known| *known != stream);
        let lost = self.out.iter().filter(|(_, call)| call.through == stream).map(|(number, _)| *number);
        let lost: Vec<u64> = lost.collect();
        lost.into_iter().filter_map(|number| self.answered(number)).collect()
    }

    pub(super) fn streams(&self) -> impl Iterator<Item = StreamId> {
        self.streams.values().copied()
    }

    /// Ends everything.
    pub(super) fn hang_up(&mut self, world: &mut World) {
        for stream in std::mem::take(&mut self.streams).into_values() {
            world.close(self.me, stream);
        }
        self.out.clear();
    }

    /// When the next one's time is over.
    pub(super) fn due(&self) -> Option<Duration> {
        self.out.values().map(|call| call.until).min()
    }
}
