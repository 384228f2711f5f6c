//! A topic gets its first idempotency key.

use semel_metadata::{Record, marks::Mark};
use semel_model::TopicId;
use semel_rsm::{Ctx, Outcome};

use crate::machine::{Changes, Control, Reply};

impl Control {
    /// Has the topic's replicas keep an index of keys. A topic that is gone is passed over.
    #[must_use]
    pub fn note_given_keys(&self, ctx: &Ctx, topic: TopicId) -> Outcome<Self> {
        let mut changes = Changes::on(self, ctx);
        if self.image.topic(topic).is_some() && !self.image.has_given_keys(topic) {
            changes.push(Record::Mark(Mark::GivenKeys(topic)));
        }
        changes.finish(false, Reply::Done)
    }
}
