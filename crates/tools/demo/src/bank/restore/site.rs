//! One cluster with the bank's services and database: all that a disaster destroys.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context as _;
use semel_client::{Cluster, TlsSettings, v1};
use semel_sql::ConnectionString;
use tokio::time::{Instant, sleep};

use super::{
    audit::{Contents, Receipts, RestoreAudit},
    backups::Backups,
    random_below, remove,
};
use crate::{
    bank::{Names, PARTITIONS, Service, ServiceArguments, books::Audit, ledger, services, supervisor},
    connection::{LOOK, PATIENCE, connect, create_topic, within},
    nodes::{self, Layout, Nodes, PortClaims, Process},
};

/// The directory of a site's data. The processes' logs are outside it.
pub(super) const DISKS: &str = "disks";
const BANK: &str = "bank";
const ACCOUNTS: u32 = 100;
/// After a restore. They reach every partition, so the ledger's restored offsets cannot pass for those of a ledger that is done.
const MORE_TRANSFERS: i64 = 100;

/// Short intervals, so that a round of a few seconds has many cuts and uploads.
const BROKER_SETTINGS: [(&str, &str); 7] = [
    ("semel.backup.interval.ms", "200"),
    ("remote.log.manager.task.interval.ms", "200"),
    ("log.retention.check.interval.ms", "200"),
    ("offsets.topic.num.partitions", "3"),
    ("transaction.state.log.num.partitions", "3"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("semel.backup.retention.ms", "2000"),
];
const TIERED: [(&str, &str); 3] =
    [("remote.storage.enable", "true"), ("segment.ms", "500"), ("local.retention.ms", "500")];

pub(super) struct Site {
    folder: PathBuf,
    tls: Option<TlsSettings>,
    server: String,
    cluster: Cluster,
    cluster_id: String,
    names: Names,
    database: ConnectionString,
    balances: ledger::LedgerPool,
    running: Vec<Process>,
    stopped: Vec<Process>,
    _ports: PortClaims,
}

/// What is known of a site after its destruction.
pub(super) struct LostSite {
    pub(super) cluster_id: String,
    pub(super) time_ms: i64,
    pub(super) receipts: Receipts,
    pub(super) failures: u64,
}

impl Site {
    /// Starts the nodes, on empty or restored disks, and creates a database with the opening balances.
    pub(super) async fn start(
        folder: &Path,
        brokers: u32,
        backups: &Backups,
        tls: Option<&TlsSettings>,
    ) -> anyhow::Result<Self> {
        let disks = folder.join(DISKS);
        std::fs::create_dir_all(&disks).with_context(|| format!("cannot create {}", disks.display()))?;
        let settings: Vec<_> = owned(&BROKER_SETTINGS).chain(backups.settings.iter().cloned()).collect();
        let layout = Layout { disks: &disks, brokers: Some(brokers), settings: &settings };
        let Nodes { processes: mut running, server, ports } = nodes::prepare_with(folder, &layout)?;
        for node in &mut running {
            node.launch(tls)?;
        }
        for node in &mut running {
            node.until_ready().await?;
        }
        let cluster = within("the cluster did not become ready", || connect(&server, tls, None)).await?;
        let cluster_id = cluster.admin().describe_cluster().await?.cluster_id;
        let (names, database) = (Names::of(BANK), ledger::sqlite_in(&disks));
        let balances = ledger::open(&database).await?;
        ledger::create(&balances, &names, ACCOUNTS).await?;
        let (folder, tls, stopped) = (folder.to_owned(), tls.cloned(), Vec::new());
        Ok(Self {
            folder,
            tls,
            server,
            cluster,
            cluster_id,
            names,
            database,
            balances,
            running,
            stopped,
            _ports: ports,
        })
    }

    pub(super) async fn create_topics(&self, brokers: u32) -> anyhow::Result<()> {
        for (name, settings) in [(&self.names.transfers, &[][..]), (&self.names.postings, &TIERED[..])] {
            let topic = v1::NewTopic {
                name: name.clone(),
                partitions: PARTITIONS,
                replication_factor: brokers.min(3).try_into()?,
                configs: owned(settings).collect(),
                ..Default::default()
            };
            create_topic(&self.cluster, topic).await?;
        }
        Ok(())
    }

    /// Runs the bank until a cut has new transfers and tiered postings.
    pub(super) async fn run_until_backed_up(&mut self, backups: &Backups) -> anyhow::Result<()> {
        self.start_services()?;
        let (before, start) = (self.receipts()?.total(), Instant::now());
        while self.receipts()?.total() <= before {
            self.wait("a transfer", start).await?;
        }
        while self.tiered_bytes().await? == 0 {
            self.wait("tiered postings", start).await?;
        }
        let now = Some(self.cluster.now().get());
        while backups.newest(&self.cluster_id).await? <= now {
            self.wait("a backup", start).await?;
        }
        Ok(())
    }

    /// Kills every process at a random moment, and deletes the disks.
    pub(super) async fn destroy_at_random(mut self) -> anyhow::Result<LostSite> {
        let pause = || sleep(Duration::from_millis(random_below(1_000).into()));
        pause().await;
        // Half of the disasters begin with one crash, so that the last cut is taken during a failover.
        let victim = random_below(2 * self.running.len() as u32) as usize;
        if let Some(process) = self.running.get_mut(victim) {
            progress!("  kill -9 {}", process.name);
            process.kill().await?;
            process.start()?;
        }
        pause().await;
        let failures = self.kill().await?;
        let time_ms = self.cluster.now().get();
        remove(&self.folder.join(DISKS))?;
        Ok(LostSite { receipts: self.receipts()?, cluster_id: self.cluster_id, time_ms, failures })
    }

    /// Returns how often processes had ended by themselves.
    pub(super) async fn kill(&mut self) -> anyhow::Result<u64> {
        let first = random_below(self.running.len() as u32) as usize;
        self.running.rotate_left(first);
        for process in &mut self.running {
            process.kill().await?;
        }
        self.balances.close().await;
        Ok(self.running.iter().chain(&self.stopped).map(|process| process.ends).sum())
    }

    /// Call it before the services start, because they would end any open transaction.
    pub(super) async fn audit_as_restored(
        &self,
        receipts: &Receipts,
        cut_ms: i64,
    ) -> anyhow::Result<RestoreAudit> {
        let contents =
            Contents::read(&self.cluster, &self.names).await.context("cannot read the restored cluster")?;
        Ok(RestoreAudit::of(&contents, receipts, cut_ms))
    }

    /// Runs the bank beyond its `restored` transfers, then stops the teller and audits everything.
    pub(super) async fn resume_and_audit(&mut self, restored: i64) -> anyhow::Result<Audit> {
        self.start_services()?;
        let start = Instant::now();
        while self.receipts()?.total() < restored + MORE_TRANSFERS {
            self.wait("new transfers", start).await?;
        }
        let Self { cluster, names, balances, running, stopped, .. } = self;
        let taken = supervisor::close(cluster, names, false, running, stopped).await?;
        Ok(supervisor::settle(cluster, names, balances, taken, running).await?.0)
    }

    pub(super) async fn tiered_bytes(&self) -> anyhow::Result<u64> {
        let topics = self.cluster.admin().tiered_topics(std::slice::from_ref(&self.names.postings)).await?;
        Ok(topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.size_bytes).sum())
    }

    /// Starts those that are not running.
    fn start_services(&mut self) -> anyhow::Result<()> {
        for service in Service::ALL {
            if self.process(service).is_none() {
                let arguments = ServiceArguments {
                    service,
                    server: self.server.clone(),
                    bank: BANK.to_owned(),
                    database: self.database.clone(),
                    accounts: ACCOUNTS,
                    at_least_once: false,
                    receipts: true,
                    node_secret_file: None,
                };
                self.running.push(services::launch(&self.folder, &arguments, self.tls.as_ref())?);
            }
        }
        Ok(())
    }

    fn process(&self, service: Service) -> Option<&Process> {
        self.running.iter().find(|process| process.name == service.name())
    }

    fn receipts(&self) -> anyhow::Result<Receipts> {
        Ok(Receipts::parse(&self.process(Service::Teller).context("the teller is not running")?.printed()?))
    }

    /// One step of waiting for `what`, with all processes kept running.
    async fn wait(&mut self, what: &str, since: Instant) -> anyhow::Result<()> {
        anyhow::ensure!(since.elapsed() < PATIENCE, "timed out waiting for {what}");
        sleep(LOOK).await;
        self.running.iter_mut().try_for_each(Process::revive)
    }
}

fn owned(settings: &[(&str, &str)]) -> impl Iterator<Item = (String, String)> {
    settings.iter().map(|&(name, value)| (name.to_owned(), value.to_owned()))
}
