//! A queue, a drained broker, a mirror and writers to a topic with the old defaults, which go on through a rolling upgrade. The
//! mirror's copy feeds the queue.

use anyhow::{Result, ensure};
use semel_proto::jobs_v1::job_service_client::JobServiceClient;
use semel_proto::jobs_v1::{Ack, ReceiveRequest, SettleRequest};
use semel_proto::v1::PublishRecord;
use semel_tests::cluster::Cluster;
use semel_tests::load::set;
use semel_tests::programs::Programs;
use semel_tests::site::{Shape, Site};
use semel_tests::wait;
use serde_json::json;
use tokio::runtime::Runtime;

use crate::LIMIT;

/// Orders in each step. Half as many are finished, so that some are always unfinished.
const STEP: usize = 20;

pub(super) struct SideWork {
    source: Site,
    runtime: Runtime,
    writers: set::Load,
    ordered: usize,
    finished: usize,
}

fn semel(cluster: &Cluster, words: &str) -> Result<String> {
    cluster.semel(120, &Vec::from_iter(words.split(' ')))?.ok()
}

impl SideWork {
    pub(super) fn start(cluster: &Cluster) -> Result<Self> {
        let mut source = Site::planned(Shape::Node, Programs::default(), &[])?;
        source.start()?;
        for topic in ["orders", "moved"] {
            source.create_topic(topic, 1, "")?;
            source.semel(&format!("group reset-offsets of-{topic} -t {topic} --to 0 --yes"))?;
            semel(cluster, &format!("mirror create {topic} --topics {topic} --from {}", source.kafka()[0]))?;
        }
        semel(cluster, "mirror cutover moved --quiet-for 100ms")?;
        cluster.create_topic("invoices", 1, 3)?;
        wait::until("the copy", LIMIT, || {
            Ok(semel(cluster, "queue create billing --topic orders --lease 2s").ok())
        })?;
        semel(cluster, "cluster drain 4")?;
        semel(cluster, "topic create defaults -p 3")?;
        cluster.await_in_sync("defaults", 1)?;
        let writers = set::Load::start(&cluster.addresses(), "defaults", 3);
        Ok(Self { source, runtime: Runtime::new()?, writers, ordered: 0, finished: 0 })
    }

    pub(super) fn step(&mut self, cluster: &Cluster) -> Result<()> {
        let orders: String =
            (self.ordered..self.ordered + STEP).map(|number| format!("{number}\n")).collect();
        self.source.run("produce orders", &orders)?.ok()?;
        self.ordered += STEP;
        self.work_until(cluster, self.ordered / 2)?;
        self.writers.await_more(20, LIMIT)?;
        let status = cluster.json(&["auto-reassign", "status"])?;
        ensure!(status["drained_brokers"] == json!([4]), "{status}");
        let owner = semel(cluster, "config get semel.mirror.owner --group of-moved")?;
        ensure!(owner.contains(" here"), "{owner}");
        Ok(())
    }

    pub(super) fn finish(mut self, cluster: &Cluster) -> Result<()> {
        self.step(cluster)?;
        self.work_until(cluster, self.ordered)?;
        let mut invoices: Vec<usize> = semel(cluster, r"consume invoices -e --isolation committed -f %s\n")?
            .lines()
            .map(str::parse)
            .collect::<Result<_, _>>()?;
        invoices.sort_unstable();
        ensure!(invoices == Vec::from_iter(0..self.ordered), "{invoices:?}");
        println!("{} mirrored jobs, each with one result", self.ordered);
        self.replicate(cluster)?;
        println!(
            "{} records in the topic with defaults",
            self.writers.finish()?.check(&cluster.addresses())?
        );
        self.source.stop()
    }

    /// The changelog's upgrade step for topics with one replica.
    fn replicate(&self, cluster: &Cluster) -> Result<()> {
        wait::until("health to name the topic", LIMIT, || {
            let health = cluster.semel(30, &["cluster", "health"])?.stdout;
            Ok((health.contains("topics_unreplicated") && health.contains("defaults")).then_some(()))
        })?;
        semel(cluster, "topic alter defaults -r 3")?;
        cluster.await_in_sync("defaults", 3)?;
        self.writers.await_more(20, LIMIT)
    }

    fn work_until(&mut self, cluster: &Cluster, count: usize) -> Result<()> {
        wait::until("jobs", LIMIT, || {
            let max_jobs = (count - self.finished).min(STEP).try_into()?;
            let attempt = async {
                let mut client = JobServiceClient::connect(format!("http://{}", cluster.grpc_of(0))).await?;
                let request = ReceiveRequest {
                    queue: "billing".into(),
                    max_jobs,
                    wait_ms: Some(1000),
                    ..Default::default()
                };
                let acks = client.receive(request).await?.into_inner().jobs.into_iter().map(|job| {
                    let value = job.record.and_then(|record| record.value);
                    Ack {
                        receipt: job.receipt,
                        outputs: vec![PublishRecord {
                            topic: "invoices".into(),
                            value,
                            ..Default::default()
                        }],
                    }
                });
                anyhow::Ok(
                    client
                        .settle(SettleRequest {
                            queue: "billing".into(),
                            acks: acks.collect(),
                            ..Default::default()
                        })
                        .await?,
                )
            };
            // The results tell what a failed call has done.
            drop(self.runtime.block_on(attempt));
            self.finished =
                semel(cluster, r"consume invoices -e --isolation committed -f %s\n")?.lines().count();
            Ok((self.finished >= count).then_some(()))
        })
    }
}
