//! The audit of a restored cluster on which nothing has run yet.

use std::{collections::BTreeMap, fmt};

use semel_client::{Cluster, Isolation};
use semel_model::{Offset, PartitionIndex};

use crate::bank::{Names, PARTITIONS, Posting, Transfer, books, teller};

/// The teller's acknowledged commits, in order: the number of transfers so far, and the time in milliseconds.
pub(super) struct Receipts(Vec<(i64, i64)>);

impl Receipts {
    /// From the teller's output, whose last line may be incomplete.
    pub(super) fn parse(printed: &str) -> Self {
        let receipt = |line: &str| {
            let (count, time) = line.strip_prefix(teller::RECEIPT)?.strip_suffix('\n')?.split_once(' ')?;
            Some((count.parse().ok()?, time.parse().ok()?))
        };
        Self(printed.split_inclusive('\n').filter_map(receipt).collect())
    }

    pub(super) fn total(&self) -> i64 {
        self.before(i64::MAX)
    }

    fn before(&self, time_ms: i64) -> i64 {
        self.0.iter().rfind(|(_, time)| *time < time_ms).map_or(0, |(count, _)| *count)
    }
}

/// The committed records and offsets.
#[derive(Default)]
pub(super) struct Contents {
    /// The number of transfers according to the teller's offset.
    taken: i64,
    transfers: Vec<Transfer>,
    /// The transfers below the clerk's offsets.
    consumed: Vec<Transfer>,
    postings: Vec<Posting>,
    /// Partitions with an open transaction.
    open: i64,
    /// Partitions that end before their group's offset.
    offsets_ahead: i64,
}

impl Contents {
    pub(super) async fn read(cluster: &Cluster, names: &Names) -> anyhow::Result<Self> {
        let mut contents = Self { taken: teller::next_transfer(cluster, names).await?, ..Self::default() };
        for (topic, group) in [(&names.transfers, &names.clerk), (&names.postings, &names.ledger)] {
            for partition in (0..PARTITIONS).map(PartitionIndex) {
                let position = cluster.group(group).position(topic, partition).await?.unwrap_or(Offset::ZERO);
                let stable = cluster.offsets(topic, partition, Isolation::ReadCommitted).await?.end;
                let end = cluster.offsets(topic, partition, Isolation::ReadUncommitted).await?.end;
                contents.open += i64::from(stable < end);
                contents.offsets_ahead += i64::from(position > end);
                let mut reader = books::committed(cluster, topic, partition, Offset::ZERO);
                while let Some(response) = reader.next().await {
                    for record in response?.records.unwrap_or_default().records {
                        let value = record.value.unwrap_or_default();
                        if *topic == names.postings {
                            contents.postings.push(Posting::decode(&value)?);
                        } else {
                            let transfer = Transfer::decode(&value)?;
                            contents.transfers.push(transfer);
                            contents.consumed.extend((record.offset < position.get()).then_some(transfer));
                        }
                    }
                }
            }
        }
        Ok(contents)
    }
}

/// All counts but `transfers` are faults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RestoreAudit {
    pub(super) transfers: i64,
    /// Acknowledged before the cut, and not restored.
    lost: i64,
    /// Missing or surplus, compared with the teller's offset.
    transfers_wrong: i64,
    /// Missing or surplus, compared with the clerk's offsets.
    postings_wrong: i64,
    open: i64,
    offsets_ahead: i64,
}

impl RestoreAudit {
    pub(super) fn of(contents: &Contents, receipts: &Receipts, cut_ms: i64) -> Self {
        let Contents { taken, transfers, consumed, postings, open, offsets_ahead } = contents;
        Self {
            transfers: *taken,
            lost: (receipts.before(cut_ms) - taken).max(0),
            transfers_wrong: differences(0..*taken, transfers.iter().map(|transfer| transfer.id)),
            postings_wrong: differences(
                consumed.iter().flat_map(Transfer::postings),
                postings.iter().copied(),
            ),
            open: *open,
            offsets_ahead: *offsets_ahead,
        }
    }

    pub(super) fn is_exact(&self) -> bool {
        *self == Self { transfers: self.transfers, ..Self::default() }
    }
}

impl fmt::Display for RestoreAudit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { transfers, lost, transfers_wrong, postings_wrong, open, offsets_ahead } = self;
        write!(
            f,
            "transfers={transfers} lost={lost} transfers-wrong={transfers_wrong} postings-wrong={postings_wrong} \
             open-transactions={open} offsets-ahead={offsets_ahead}"
        )
    }
}

/// The number of missing and surplus items, in any order.
fn differences<T: Ord>(expected: impl Iterator<Item = T>, found: impl Iterator<Item = T>) -> i64 {
    let mut surplus = BTreeMap::<T, i64>::new();
    for (item, change) in expected.map(|item| (item, -1)).chain(found.map(|item| (item, 1))) {
        *surplus.entry(item).or_default() += change;
    }
    surplus.into_values().map(i64::abs).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_inconsistent_cut_is_noticed() {
        let receipts = Receipts::parse("committed 10 500\nwarning\ncommitted 20 600\ncommitted 30 7");
        let first = |count| (0..count).map(|id| Transfer::numbered(id, 5)).collect::<Vec<_>>();
        let exact = RestoreAudit { transfers: 10, ..RestoreAudit::default() };
        for (transfers, consumed, postings, cut_ms, expected) in [
            (10, 4, 8, 600, exact),
            (10, 4, 8, 601, RestoreAudit { lost: 10, ..exact }),
            (7, 4, 8, 600, RestoreAudit { transfers_wrong: 3, ..exact }),
            (12, 4, 8, 600, RestoreAudit { transfers_wrong: 2, ..exact }),
            (10, 4, 7, 600, RestoreAudit { postings_wrong: 1, ..exact }),
            (10, 3, 8, 600, RestoreAudit { postings_wrong: 2, ..exact }),
        ] {
            let contents = Contents {
                taken: 10,
                transfers: first(transfers),
                consumed: first(consumed),
                postings: first(10).iter().flat_map(Transfer::postings).take(postings).collect(),
                ..Contents::default()
            };
            let audit = RestoreAudit::of(&contents, &receipts, cut_ms);
            assert_eq!((audit, audit.is_exact()), (expected, expected == exact));
        }
    }
}
