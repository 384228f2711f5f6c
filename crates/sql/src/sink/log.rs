//! Whether a sink's stored positions are still valid in their topic.

use std::collections::BTreeMap;

use semel_client::{Cluster, Offset, PartitionIndex};
use semel_model::{
    TopicId,
    lineage::{Lineage, Outlived},
};

use super::table;
use crate::{Database, Error, session::TimedPool};

/// A topic's log as it is today.
pub(crate) struct Log {
    topic: String,
    pub(super) id: String,
    lineage: Option<Lineage>,
}

impl Log {
    pub(crate) async fn of(cluster: &Cluster, topic: &str) -> Result<Self, Error> {
        let topic = cluster.admin().describe_topic(topic).await?;
        let lineage = topic.lineage();
        let id = topic.restored.map_or(topic.topic_id, |restored| restored.log_id);
        Ok(Self { topic: topic.name, id, lineage })
    }

    /// Errors: the position `next` has outlived the log `read_from`.
    pub(crate) fn check(
        &self,
        read_from: &str,
        partition: PartitionIndex,
        next: Offset,
    ) -> Result<(), Outlived> {
        let (lineage, read_from) =
            self.lineage.as_ref().zip(TopicId::parse(read_from)).ok_or(Outlived::Replaced)?;
        lineage.check(read_from, partition, next)
    }

    /// The error for a position that has failed the [check](Self::check). It names all of them, so that one statement mends the topic.
    pub(crate) async fn refusal<DB: Database>(
        self,
        pool: &TimedPool<DB>,
        sink: &str,
        outlived: Outlived,
    ) -> Error {
        if outlived == Outlived::Replaced {
            return Error::TopicReplaced { topic: self.topic, log_id: self.id };
        }
        let rows = match table::progress(pool, sink).await {
            Ok(rows) => rows,
            Err(error) => return error.into(),
        };
        let mut continue_at = BTreeMap::new();
        for row in rows.iter().filter(|row| *row.partition.topic == *self.topic) {
            let partition = row.partition.partition;
            if let Err(Outlived::Restored { continue_at: next }) =
                self.check(&row.log_id, partition, row.next)
            {
                continue_at.insert(partition, next);
            }
        }
        Error::TopicRestored { sink: sink.to_owned(), topic: self.topic, log_id: self.id, continue_at }
    }
}

/// The statement that moves a sink's positions into a restored log.
pub(crate) fn remedy(
    sink: &str,
    topic: &str,
    log_id: &str,
    continue_at: &BTreeMap<PartitionIndex, Offset>,
) -> String {
    let cases: Vec<_> =
        continue_at.iter().map(|(partition, next)| format!("WHEN {partition} THEN {next}")).collect();
    let partitions: Vec<_> = continue_at.keys().map(ToString::to_string).collect();
    format!(
        "UPDATE semel_sink_positions SET topic_id = '{log_id}', epoch = epoch + 1, next_offset = CASE partition_index {} END \
         WHERE sink = '{}' AND topic = '{topic}' AND partition_index IN ({})",
        cases.join(" "),
        sink.replace('\'', "''"),
        partitions.join(", ")
    )
}
