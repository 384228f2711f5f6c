//! A topic's [`Lineage`], to and from its stored and sent form.

use semel_model::{
    Offset, TopicId,
    lineage::{FormerLog, Kept, Lineage},
};

use crate::v1;

impl From<&Lineage> for v1::Lineage {
    fn from(lineage: &Lineage) -> Self {
        let former = lineage.former.iter().map(|log| v1::lineage::FormerLog {
            log_id: log.log_id.to_string(),
            end_offsets: log.kept.iter().map(|kept| kept.end.0).collect(),
            stable_offsets: log.kept.iter().map(|kept| kept.stable.0).collect(),
        });
        Self { log_id: lineage.log_id.to_string(), former_logs: former.collect() }
    }
}

impl v1::Lineage {
    /// `None` if an id is malformed.
    pub(crate) fn parse(&self) -> Option<Lineage> {
        let former = self.former_logs.iter().map(|log| {
            let offsets = log.stable_offsets.iter().zip(&log.end_offsets);
            let kept =
                offsets.map(|(stable, end)| Kept { stable: Offset(*stable), end: Offset(*end) }).collect();
            Some(FormerLog { log_id: TopicId::parse(&log.log_id)?, kept })
        });
        Some(Lineage { log_id: TopicId::parse(&self.log_id)?, former: former.collect::<Option<_>>()? })
    }
}

impl v1::Topic {
    /// Which positions are valid in it, also if it was never restored. `None` if an id is malformed.
    #[must_use]
    pub fn lineage(&self) -> Option<Lineage> {
        match &self.restored {
            Some(lineage) => lineage.parse(),
            None => TopicId::parse(&self.topic_id).map(Lineage::original),
        }
    }
}
