//! The value of `semel.coordinator.skip.damaged`.

use semel_model::{Offset, OffsetRange, PartitionIndex};

use super::split_list;

/// Reads `PARTITION:FROM-TO,…`; `None` if the text is not of that form, or a range is empty.
#[must_use]
pub fn parse(text: &str) -> Option<Vec<(PartitionIndex, OffsetRange)>> {
    let entry = |entry: &str| {
        let (partition, range) = entry.split_once(':')?;
        let (from, to) = range.split_once('-')?;
        let partition = PartitionIndex(partition.trim().parse().ok().filter(|index| *index >= 0)?);
        let (start, end) = (Offset(from.trim().parse().ok()?), Offset(to.trim().parse().ok()?));
        (start < end).then_some((partition, OffsetRange { start, end }))
    };
    split_list(text).map(entry).collect()
}
