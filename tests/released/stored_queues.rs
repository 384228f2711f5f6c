//! A stored queue opens and goes on.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use semel_proto::jobs_v1::job_service_client::JobServiceClient;
use semel_proto::jobs_v1::{Ack, ListJobsRequest, Nack, ReceiveRequest, Release, SettleRequest};
use semel_proto::v1::PublishRecord;
use semel_tests::programs::Programs;
use semel_tests::site::{Shape, Site};
use semel_tests::wait;
use tokio::runtime::Runtime;

use crate::archive::{self, pack, unpack};
use crate::{LIMIT, released};

const QUEUE: &str = "billing";

#[test]
fn a_killed_node_of_format_version_9() -> Result<()> {
    open(&released("format-9"))
}

#[test]
fn a_queue_of_the_fourth_release() -> Result<()> {
    open(&released("80d608e6"))
}

#[test]
fn long_archives_of_todays_queues_open_too() -> Result<()> {
    archive::record(|folder| write(folder).and_then(|()| open(folder)))
}

/// A job in each state. Those that are not finished exist only as copies, but for the one that is unread.
fn write(folder: &Path) -> Result<()> {
    let (mut site, runtime) = (planned()?, Runtime::new()?);
    site.start()?;
    for topic in ["orders", "invoices"] {
        site.create_topic(topic, 1, "--set retention.ms=-1")?;
    }
    site.semel(&format!("queue create {QUEUE} --topic orders --max-attempts 7 --order-by-key"))?;
    site.run("produce orders", "finished\ndead\nreleased\nrunning\nunread\n")?.ok()?;
    let mut client = runtime.block_on(JobServiceClient::connect(format!("http://{}", site.grpc())))?;
    let request =
        ReceiveRequest { queue: QUEUE.into(), max_jobs: 4, lease_ms: 3_600_000, ..Default::default() };
    let jobs = runtime.block_on(client.receive(request))?.into_inner().jobs;
    let receipt = |at: usize| jobs[at].receipt.clone();
    runtime.block_on(client.settle(SettleRequest {
        queue: QUEUE.into(),
        acks: vec![Ack { receipt: receipt(0), outputs: vec![invoice("finished".into())] }],
        nacks: vec![Nack {
            receipt: receipt(1),
            error: "no such customer".into(),
            dead: true,
            delay_ms: None,
        }],
        releases: vec![Release { receipt: receipt(2), delay_ms: 1000 }],
        ..Default::default()
    }))?;
    wait::until("the copies", LIMIT, || {
        let keys = site.semel(&format!("consume __queue.{QUEUE} --exit-at-end --format %k"))?;
        Ok((keys.matches("p\0\0\0").count() >= 3).then_some(()))
    })?;
    site.semel("topic delete-records orders --partition 0 --before 4 --yes")?;
    site.kill()?;
    std::fs::write(folder.join("queues.txt"), receipt(3) + "\n")?;
    pack(&site, &folder.join("queues.tar.gz"))
}

fn open(folder: &Path) -> Result<()> {
    let (mut site, runtime) = (planned()?, Runtime::new()?);
    unpack(&folder.join("queues.tar.gz"), &site)?;
    site.start()?;
    let mut client = runtime.block_on(JobServiceClient::connect(format!("http://{}", site.grpc())))?;
    let receipt = std::fs::read_to_string(folder.join("queues.txt"))?.trim().to_owned();
    let mut acks = vec![Ack { receipt, outputs: vec![invoice("running".into())] }];
    let mut settle = {
        let mut client = client.clone();
        let runtime = &runtime;
        move |acks| {
            runtime.block_on(client.settle(SettleRequest { queue: QUEUE.into(), acks, ..Default::default() }))
        }
    };
    settle(std::mem::take(&mut acks))?;
    let listed =
        runtime.block_on(client.list_jobs(ListJobsRequest { queue: QUEUE.into(), ..Default::default() }))?;
    let dead = listed.get_ref().jobs.first().context("a job")?;
    ensure!(
        (&*dead.id, dead.failures, &*dead.last_error) == ("orders/0/1", 1, "no such customer"),
        "{listed:?}"
    );
    site.semel(&format!("queue redrive {QUEUE} --all"))?;
    while acks.len() < 3 {
        let jobs =
            runtime.block_on(client.receive(ReceiveRequest { queue: QUEUE.into(), ..Default::default() }))?;
        let job = jobs.into_inner().jobs.pop().context("a job")?;
        acks.push(Ack {
            receipt: job.receipt,
            outputs: vec![invoice(job.record.and_then(|one| one.value).unwrap_or_default())],
        });
    }
    settle(acks)?;
    wait::until("an invoice for each job", LIMIT, || {
        let invoices = site.semel("consume invoices -eq --isolation committed")?;
        let mut invoices: Vec<_> = invoices.lines().collect();
        invoices.sort_unstable();
        Ok((invoices == ["dead", "finished", "released", "running", "unread"]).then_some(()))
    })
}

fn invoice(value: bytes::Bytes) -> PublishRecord {
    PublishRecord { topic: "invoices".into(), value: Some(value), ..Default::default() }
}

fn planned() -> Result<Site> {
    Site::planned(Shape::Node, Programs::default(), &[("transaction.state.log.num.partitions", "2")])
}
