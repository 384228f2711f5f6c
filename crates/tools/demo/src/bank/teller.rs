//! Takes transfers in: numbered one after the other, each once.

use std::{io::Write as _, time::Duration};

use anyhow::Context as _;
use semel_client::{
    Cluster, GroupPosition, NewRecord, ProducerConfig, TransactionError, TransactionalConfig,
};
use semel_model::{Offset, PartitionIndex};

use super::{ABORTED, Names, Transfer};

/// Begins the line that reports a commit. The number of transfers so far and the time in milliseconds follow.
pub(super) const RECEIPT: &str = "committed ";
/// Transfers taken at once.
const AT_ONCE: i64 = 10;
/// Between two of them, so that the clerk keeps up on a small machine.
const PAUSE: Duration = Duration::from_millis(5);

/// The number of the next transfer. The teller notes it in a group by the name of its transactional id, in the same
/// transaction as the transfers, so a new teller knows which were taken.
pub(super) async fn next_transfer(cluster: &Cluster, names: &Names) -> anyhow::Result<i64> {
    let noted = cluster.group(&names.teller).position(&names.transfers, PartitionIndex(0)).await?;
    Ok(noted.map_or(0, Offset::get))
}

fn note(names: &Names, next: i64) -> GroupPosition {
    GroupPosition::new(&names.transfers, PartitionIndex(0), Offset(next))
}

fn record(transfer: &Transfer) -> NewRecord {
    let key = Some(transfer.from.to_string().into());
    NewRecord { key, value: Some(transfer.encode()), ..NewRecord::default() }
}

pub(super) async fn run(
    cluster: &Cluster,
    names: &Names,
    accounts: u32,
    receipts: bool,
) -> anyhow::Result<()> {
    // Only after this is nobody else writing under the id, and what is noted is final.
    let config = TransactionalConfig { timeout: Duration::from_secs(20), ..TransactionalConfig::default() };
    let mut producer = cluster.transactional(&names.teller, config).await?;
    let mut next = next_transfer(cluster, names).await?;
    loop {
        let mut transaction = producer.begin().await?;
        for id in next..next + AT_ONCE {
            transaction.send(record(&Transfer::numbered(id, accounts)).to(&names.transfers)).await?;
        }
        transaction.send_offsets(&names.teller, [note(names, next + AT_ONCE)]);
        match transaction.commit().await {
            Ok(()) => {
                next += AT_ONCE;
                if receipts {
                    writeln!(std::io::stdout(), "{RECEIPT}{next} {}", cluster.now().get())?;
                }
            }
            Err(error @ TransactionError::Aborted(_)) => {
                eprintln!("{ABORTED}{:#}", anyhow::Error::from(error));
            }
            // The next life finds out.
            Err(error) => return Err(error.into()),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

pub(super) async fn carelessly(cluster: &Cluster, names: &Names, accounts: u32) -> anyhow::Result<()> {
    let producer = cluster.producer(ProducerConfig::default()).await?;
    let mut next = next_transfer(cluster, names).await?;
    loop {
        let mut receipts = Vec::new();
        for id in next..next + AT_ONCE {
            let record = record(&Transfer::numbered(id, accounts));
            receipts.push(producer.send(record.to(&names.transfers)).await?);
        }
        for receipt in receipts {
            receipt.await.context("a transfer was not accepted")?;
        }
        next += AT_ONCE;
        cluster.group(&names.teller).commit(&[note(names, next)]).await?;
        tokio::time::sleep(PAUSE).await;
    }
}
