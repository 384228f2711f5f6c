//! Turns each transfer into two postings: consume, process, produce.

use std::{collections::BTreeMap, time::Duration};

use semel_client::{Cluster, NewRecord, ProcessConfig, ProducerConfig, Record, TransactionalConfig};

use super::{ABORTED, Names, Transfer, careless_consumer, member};

/// Postings and progress in one transaction.
pub(super) async fn run(cluster: &Cluster, names: &Names) -> anyhow::Result<()> {
    let config = ProcessConfig {
        consumer: member(&names.clerk),
        transaction: TransactionalConfig {
            timeout: Duration::from_secs(20),
            ..TransactionalConfig::default()
        },
        ..ProcessConfig::new(&names.clerk, [&names.transfers], &names.clerk)
    };
    let mut clerk = cluster.process(config).await?;
    let mut begun = BTreeMap::new();
    let ended = clerk.run(async |transfers, output| {
        // Only to be counted: the process does again what was aborted.
        if let Some(Record { partition, offset, .. }) = transfers.first()
            && begun.insert(partition.clone(), *offset) == Some(*offset)
        {
            eprintln!("{ABORTED}{partition} from offset {offset} on");
        }
        for posting in postings(transfers)? {
            output.send(posting.to(&names.postings)).await?;
        }
        anyhow::Ok(())
    });
    ended.await.map_err(|error| anyhow::anyhow!("{error}: {error:?}"))
}

/// Postings first, progress afterwards.
pub(super) async fn carelessly(cluster: &Cluster, names: &Names) -> anyhow::Result<()> {
    let producer = cluster.producer(ProducerConfig::default()).await?;
    let mut transfers = careless_consumer(cluster, &names.clerk, &names.transfers)?;
    loop {
        let mut receipts = Vec::new();
        for posting in postings(&transfers.poll().await?)? {
            receipts.push(producer.send(posting.to(&names.postings)).await?);
        }
        for receipt in receipts {
            receipt.await?;
        }
    }
}

fn postings(transfers: &[Record]) -> anyhow::Result<Vec<NewRecord>> {
    let mut all = Vec::new();
    for transfer in transfers {
        all.extend(Transfer::decode(transfer.value.as_deref().unwrap_or_default())?.postings().map(
            |posting| NewRecord {
                key: Some(posting.account.to_string().into()),
                value: Some(posting.encode()),
                ..NewRecord::default()
            },
        ));
    }
    Ok(all)
}
