//! The topic of orders, read as any consumer could.

use std::collections::BTreeMap;

use anyhow::Context as _;
use semel_client::{Cluster, Offset, PartitionIndex, ReadOptions};
use serde_json::Value;

use super::PARTITIONS;

/// The partition and offset of a record.
pub(super) type Position = (i64, i64);

/// The orders that were read so far.
#[derive(Default)]
pub(super) struct Audit {
    /// By partition, the offset to read next.
    next: BTreeMap<i32, Offset>,
    /// By order, where it is stored.
    copies: BTreeMap<u64, Vec<Position>>,
}

impl Audit {
    /// Reads what was stored since the last call.
    pub(super) async fn catch_up(&mut self, cluster: &Cluster, topic: &str) -> anyhow::Result<()> {
        for partition in 0..PARTITIONS {
            let next = self.next.entry(partition).or_insert(Offset::ZERO);
            let options = ReadOptions::new(topic, PartitionIndex(partition), *next);
            let mut reader = cluster.read(ReadOptions { stop_at_end: true, ..options });
            while let Some(response) = reader.next().await {
                for record in response?.records.unwrap_or_default().records {
                    let value: Value = serde_json::from_slice(&record.value.unwrap_or_default())?;
                    let order =
                        value["order"].as_u64().with_context(|| format!("{value} is not an order"))?;
                    self.copies.entry(order).or_default().push((partition.into(), record.offset));
                    *next = Offset(record.offset).next();
                }
            }
        }
        Ok(())
    }

    pub(super) fn copies(&self, order: u32) -> &[Position] {
        self.copies.get(&order.into()).map_or(&[], Vec::as_slice)
    }
}
