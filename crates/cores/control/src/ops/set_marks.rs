//! The leader changes marks by itself, and moves partitions and shards away from the nodes that it isolates.

use semel_metadata::{
    Record,
    marks::Mark,
    probes::{Peer, Serving},
};
use semel_rsm::{Ctx, Outcome};

use crate::{
    election::reelect_replicas_of,
    machine::{Changes, Control, Reply},
    ops::coordinators::settle_all,
};

impl Control {
    /// Sets or clears marks, whatever they were.
    #[must_use]
    pub fn set_marks(&self, ctx: &Ctx, marks: &[Mark]) -> Outcome<Self> {
        let mut changes = Changes::on(self, ctx);
        marks.iter().for_each(|mark| changes.push(Record::Mark(mark.clone())));
        for mark in marks {
            if let Mark::Unreachable(broker, _) = mark {
                reelect_replicas_of(&mut changes, *broker);
            }
            let Mark::Link(peer, fault) = mark else { continue };
            let Some(node) = Serving::all(&self.image).find(|one| one.peer == *peer) else { continue };
            let node = node.subject().to_string();
            match fault {
                Some(fault) if fault.is_isolated => {
                    tracing::warn!(node, reason = &*fault.reason, "node isolated")
                }
                Some(fault) => tracing::warn!(
                    node,
                    reason = &*fault.reason,
                    "a link is broken, and neither end can be spared"
                ),
                None => tracing::info!(node, "node is no longer marked for a broken link"),
            }
            match peer {
                Peer::Broker(id, _) => reelect_replicas_of(&mut changes, *id),
                Peer::Coordinator(_) => settle_all(&mut changes),
            }
        }
        changes.finish(false, Reply::Done)
    }
}
