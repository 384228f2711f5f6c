//! Reads a copy of another registry's `_schemas` topic.

use semel_client::{Cluster, Isolation, ReadOptions};
use semel_registry_client::import::{Snapshot, TopicReplay};

use crate::{failure::Failure, position::Position, topic::chosen};

pub(super) async fn read(cluster: &Cluster, topic: &str) -> Result<Snapshot, Failure> {
    let invalid = |cause| Failure::other(format!("topic {topic}: {cause}"));
    let (mut replay, mut used) = (TopicReplay::default(), None);
    let isolation = Isolation::ReadCommitted;
    for partition in chosen(cluster, topic, &[]).await? {
        let from = Position::Beginning.resolve(cluster, topic, partition, isolation).await?;
        let mut reader = cluster.read(ReadOptions {
            stop_at_end: true,
            isolation,
            ..ReadOptions::new(topic, partition, from)
        });
        while let Some(response) = semel_client::Reader::next(&mut reader).await {
            for record in response?.records.unwrap_or_default().records {
                if *used.get_or_insert(partition) != partition {
                    return Err(invalid("its records are in several partitions, so their order is lost"));
                }
                let place = format!("offset {}", record.offset);
                replay
                    .apply(&place, &record.key.unwrap_or_default(), record.value.as_deref())
                    .map_err(invalid)?;
            }
        }
    }
    replay.finish().map_err(invalid)
}
