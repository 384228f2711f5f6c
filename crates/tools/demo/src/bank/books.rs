//! The audit: reads both topics as anyone could, and holds the balances against them.

use std::{collections::BTreeMap, fmt};

use semel_client::{Cluster, Isolation, ReadOptions, Reader};
use semel_model::{Offset, PartitionIndex};

use super::{Names, OPENING_BALANCE, PARTITIONS, Posting, Transfer, ledger::Balances};

/// What an audit found. Counts of faults; all zero if the books are exact.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Audit {
    pub(super) transfers: i64,
    transfers_lost: i64,
    transfers_twice: i64,
    postings_lost: i64,
    postings_twice: i64,
    balances_wrong: i64,
    money_missing: i64,
}

impl Audit {
    pub(super) fn is_exact(&self) -> bool {
        *self == Self { transfers: self.transfers, ..Self::default() }
    }

    /// `taken`: how many transfers the teller was told are committed.
    pub(super) fn of(taken: i64, transfers: &[Transfer], postings: &[Posting], books: &Balances) -> Self {
        let mut audit = Self { transfers: taken, ..Self::default() };
        let mut seen: BTreeMap<i64, i64> = (0..taken).map(|id| (id, 0)).collect();
        for transfer in transfers {
            *seen.entry(transfer.id).or_default() += 1;
        }
        audit.transfers_lost = seen.values().filter(|times| **times == 0).count() as i64;
        audit.transfers_twice = seen.values().map(|times| (times - 1).max(0)).sum();
        // Against what the clerk was given: what the teller did twice is not the clerk's fault.
        let mut posted: BTreeMap<(i64, u32), i64> = BTreeMap::new();
        for posting in transfers.iter().flat_map(Transfer::postings) {
            *posted.entry((posting.transfer, posting.account)).or_default() -= 1;
        }
        let mut balances: BTreeMap<u32, i64> =
            books.keys().map(|account| (*account, OPENING_BALANCE)).collect();
        for posting in postings {
            *posted.entry((posting.transfer, posting.account)).or_default() += 1;
            *balances.entry(posting.account).or_default() += posting.amount;
        }
        audit.postings_lost = posted.values().map(|surplus| (-surplus).max(0)).sum();
        audit.postings_twice = posted.values().map(|surplus| (*surplus).max(0)).sum();
        let kept = |account: &u32| books.get(account).copied();
        audit.balances_wrong =
            balances.iter().filter(|(account, balance)| kept(account) != Some(**balance)).count() as i64;
        let sum: i64 = books.values().sum();
        audit.money_missing = OPENING_BALANCE * books.len() as i64 - sum;
        audit
    }
}

impl fmt::Display for Audit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "transfers={} lost={} twice={} postings-lost={} postings-twice={} balances-wrong={} money-missing={}",
            self.transfers,
            self.transfers_lost,
            self.transfers_twice,
            self.postings_lost,
            self.postings_twice,
            self.balances_wrong,
            self.money_missing
        )
    }
}

/// Whether all of a topic is decided, and has no committed record from a group's positions on.
pub(super) async fn has_read_all(cluster: &Cluster, group: &str, topic: &str) -> anyhow::Result<bool> {
    for partition in (0..PARTITIONS).map(PartitionIndex) {
        let mut next = cluster.group(group).position(topic, partition).await?.unwrap_or(Offset::ZERO);
        let end = cluster.offsets(topic, partition, Isolation::ReadUncommitted).await?.end;
        let mut reader = committed(cluster, topic, partition, next);
        while let Some(answer) = reader.next().await.transpose()? {
            if answer.records.is_some_and(|some| !some.records.is_empty()) {
                return Ok(false);
            }
            next = Offset(answer.next_offset);
        }
        if next < end {
            return Ok(false);
        }
    }
    Ok(true)
}

pub(super) fn committed(cluster: &Cluster, topic: &str, partition: PartitionIndex, from: Offset) -> Reader {
    cluster.read(ReadOptions {
        isolation: Isolation::ReadCommitted,
        stop_at_end: true,
        ..ReadOptions::new(topic, partition, from)
    })
}

async fn read<T>(
    cluster: &Cluster,
    topic: &str,
    decode: impl Fn(&[u8]) -> anyhow::Result<T>,
) -> anyhow::Result<(Vec<T>, Vec<i64>)> {
    let (mut all, mut times) = (Vec::new(), Vec::new());
    for partition in (0..PARTITIONS).map(PartitionIndex) {
        let mut reader = committed(cluster, topic, partition, Offset::ZERO);
        while let Some(answer) = reader.next().await {
            for record in answer?.records.unwrap_or_default().records {
                all.push(decode(&record.value.unwrap_or_default())?);
                times.extend(record.timestamp_ms);
            }
        }
    }
    Ok((all, times))
}

/// Reads everything. Nobody may be writing any more. Also the times of the transfers, in milliseconds.
pub(super) async fn audit(
    cluster: &Cluster,
    names: &Names,
    taken: i64,
    books: &Balances,
) -> anyhow::Result<(Audit, Vec<i64>)> {
    let (transfers, times) = read(cluster, &names.transfers, Transfer::decode).await?;
    let (postings, _) = read(cluster, &names.postings, Posting::decode).await?;
    Ok((Audit::of(taken, &transfers, &postings, books), times))
}

/// The longest time between two neighbours.
pub(super) fn longest_pause(mut times: Vec<i64>) -> i64 {
    times.sort_unstable();
    times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn books(balances: [i64; 3]) -> Balances {
        (0..).zip(balances).collect()
    }

    #[test]
    fn the_longest_pause_is_between_neighbours() {
        assert_eq!(longest_pause(vec![30, 10, 11, 75, 31]), 44);
        assert_eq!(longest_pause(vec![5]), 0);
    }

    #[test]
    fn every_kind_of_fault_is_counted() {
        let transfers: Vec<Transfer> = (0..2).map(|id| Transfer { id, from: 0, to: 1, amount: 10 }).collect();
        let postings: Vec<Posting> = transfers.iter().flat_map(Transfer::postings).collect();
        let exact = Audit::of(2, &transfers, &postings, &books([980, 1020, 1000]));
        assert!(exact.is_exact(), "{exact}");
        for (taken, transfers, postings, balances, fault) in [
            (3, &transfers[..], &postings[..], [980, 1020, 1000], Audit { transfers_lost: 1, ..exact }),
            (
                2,
                &[transfers[0], transfers[0], transfers[1]],
                &postings,
                [980, 1020, 1000],
                Audit { transfers_twice: 1, postings_lost: 2, ..exact },
            ),
            (
                2,
                &transfers,
                &postings[1..],
                [990, 1020, 1000],
                Audit { postings_lost: 1, money_missing: -10, ..exact },
            ),
            (
                2,
                &transfers,
                &[&postings[..], &postings[..1]].concat(),
                [970, 1020, 1000],
                Audit { postings_twice: 1, money_missing: 10, ..exact },
            ),
            (2, &transfers, &postings, [980, 1010, 1010], Audit { balances_wrong: 2, ..exact }),
        ] {
            let found = Audit::of(taken, transfers, postings, &books(balances));
            assert_eq!(found, Audit { transfers: taken, ..fault });
            assert!(!found.is_exact());
        }
    }
}
