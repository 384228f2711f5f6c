//! What all replicas of a topic must know before an idempotency key is stored.

use semel_metadata::{
    Record,
    key_placement::{KeyPlacement, Partitioners},
    keys::KeyNote,
    marks::Mark,
};
use semel_model::TopicId;
use semel_rsm::{Ctx, Outcome};

use crate::machine::{Changes, Control, Reply};

impl Control {
    /// Marks the topic. One that is gone is passed over.
    #[must_use]
    pub fn note_keys(&self, ctx: &Ctx, topic: TopicId, note: KeyNote) -> Outcome<Self> {
        let (mut changes, has_given_keys) = (Changes::on(self, ctx), self.image.has_given_keys(topic));
        let mark = match note {
            KeyNote::Given => (!has_given_keys).then_some(Mark::GivenKeys(topic)),
            KeyNote::Placed(followed, at) => {
                let known = self.image.key_placement(topic);
                let given = has_given_keys.then(|| KeyPlacement::after(None, Partitioners::MURMUR2, at));
                let placement = KeyPlacement::after(known.or(given), followed, at);
                (known != Some(placement)).then_some(Mark::KeyPlacement(topic, placement))
            }
        };
        if let Some(mark) = mark.filter(|_| self.image.topic(topic).is_some()) {
            changes.push(Record::Mark(mark));
        }
        changes.finish(false, Reply::Done)
    }
}
