//! Which appends go through the journal.

use semel_model::TopicPartition;

/// Requests in a row after which a partition counts as the only one that is written to.
const ALONE_AFTER: u32 = 16;

/// Tells a partition that has its directory to itself. Syncing its segment costs one sync too, and writes nothing twice.
#[derive(Clone, Copy, Debug, Default)]
pub struct Routing {
    last: Option<TopicPartition>,
    /// Requests of `last` that are still to come before it counts as alone.
    wanting: u32,
}

impl Routing {
    /// Notes that a partition waits for durability. Returns whether it is to pass the journal by.
    pub fn is_alone(&mut self, id: TopicPartition) -> bool {
        self.wanting = match self.last.replace(id) {
            Some(last) if last != id => ALONE_AFTER,
            _ => self.wanting.saturating_sub(1),
        };
        self.wanting == 0
    }
}

#[cfg(test)]
mod tests {
    use semel_model::{PartitionIndex, TopicId};

    use super::*;

    #[test]
    fn a_partition_is_alone_until_another_asks_and_again_after_a_run() {
        let mut routing = Routing::default();
        let mut ask = |index| {
            routing.is_alone(TopicPartition { topic: TopicId::ZERO, partition: PartitionIndex(index) })
        };
        assert!(ask(0) && ask(0));
        assert!(!ask(1) && !ask(0));
        assert_eq!((1..=20).find(|_| ask(0)), Some(ALONE_AFTER));
    }
}
