//! A cluster under load while one thing after the other breaks: processes are killed, stopped and paused, and the network
//! between them is cut, silent or slow. In the end everything is whole again, and the histories must be right.

use std::fmt;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};

use crate::cluster::{Cluster, Kind, Node};
use crate::disk::SmallDisk;
use crate::history::append::Figures;
use crate::load::{append, conditional, keyed, set};
use crate::net::{CLIENTS, Fault, Net};
use crate::rng::Rng;
use crate::typed::READ_COMMITTED;
use crate::wait;

/// How long the cluster has to serve again once everything is whole.
const HEALING: Duration = Duration::from_secs(60);
/// The broker whose disk can be filled up and slowed down, if this user may mount one.
const SMALL: usize = 2;
/// Its size: many times what a round writes.
const SMALL_MEBIBYTES: u32 = 512;
/// Partitions of a round's plain topic.
const PARTITIONS: i32 = 3;
/// Writers that race conditional appends.
const RACERS: usize = 3;

/// Something that breaks and is mended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Trouble {
    /// `kill -9` of these, all at once.
    Kill(Vec<Node>),
    /// SIGTERM, and a new start.
    Restart(Node),
    /// SIGSTOP: it stands still and knows nothing of it.
    Pause(Node),
    /// Between these and everybody else, clients among them.
    Isolate(Vec<Node>, Fault),
    /// What the one sends to the other does not arrive.
    OneWay(Node, Node),
    /// The disk of this broker, [`SMALL`], is full.
    FullDisk(Node),
    /// Its writes take their time.
    SlowDisk(Node),
}

impl Trouble {
    /// Any trouble that a cluster of three brokers and three controllers has to bear.
    fn any(rng: &mut Rng, ordeal: &Ordeal) -> Self {
        let nodes = ordeal.cluster.nodes();
        let mut pick = || nodes[usize::try_from(rng.below(nodes.len() as u64)).unwrap_or(0)];
        let (one, other) = (pick(), pick());
        match rng.below(18) {
            16 if ordeal.disk.is_some() => Self::FullDisk(Node::Broker(SMALL)),
            17 if ordeal.disk.as_ref().is_some_and(SmallDisk::can_be_slow) => {
                Self::SlowDisk(Node::Broker(SMALL))
            }
            0..=4 => Self::Kill(vec![one]),
            5 => {
                // As when the power fails, of every machine or of one kind.
                let brokers_only = rng.below(2) == 0;
                let is_meant = |node: &Node| !brokers_only || matches!(node, Node::Broker(_));
                Self::Kill(nodes.into_iter().filter(is_meant).collect())
            }
            6..=7 => Self::Restart(one),
            8..=10 => Self::Pause(one),
            11 if one != other => Self::OneWay(one, other),
            _ => {
                let fault = match rng.below(4) {
                    0 => Fault::Cut,
                    1 => Fault::Slow(Duration::from_millis(20 + rng.below(200))),
                    _ => Fault::Silence,
                };
                let mut minority = vec![one];
                if other != one {
                    minority.push(other);
                }
                Self::Isolate(minority, fault)
            }
        }
    }

    /// The processes that it begins and ends with.
    fn touches(&self) -> Vec<Node> {
        match self {
            Self::Kill(nodes) | Self::Isolate(nodes, _) => nodes.clone(),
            Self::Restart(node) | Self::Pause(node) | Self::FullDisk(node) | Self::SlowDisk(node) => {
                vec![*node]
            }
            Self::OneWay(from, to) => vec![*from, *to],
        }
    }

    fn strike(&self, Ordeal { cluster, net, disk }: &mut Ordeal) -> Result<()> {
        match self {
            Self::Kill(nodes) => nodes.iter().try_for_each(|node| cluster.kill_node(*node)),
            Self::Restart(node) => cluster.stop_node(*node),
            Self::Pause(node) => cluster.process(*node)?.pause(),
            Self::Isolate(minority, fault) => {
                let is_cut = |node: &Node| minority.contains(node);
                let (these, those): (Vec<_>, Vec<_>) = cluster.nodes().into_iter().partition(is_cut);
                let name = |node: Node| cluster.name(node);
                let these: Vec<_> = these.into_iter().map(name).collect();
                let those: Vec<_> = those.into_iter().map(name).chain([CLIENTS.to_owned()]).collect();
                net.between(&these, &those, *fault);
                Ok(())
            }
            Self::OneWay(from, to) => {
                net.one_way(&cluster.name(*from), &cluster.name(*to), Fault::Silence);
                Ok(())
            }
            Self::FullDisk(_) => disk.as_ref().context("a disk to fill")?.fill(),
            Self::SlowDisk(_) => disk.as_mut().context("a disk to slow down")?.slow_down(),
        }
    }

    fn mend(&self, Ordeal { cluster, net, disk }: &mut Ordeal) -> Result<()> {
        match self {
            Self::Kill(nodes) => cluster.start_nodes(nodes),
            Self::Restart(node) => cluster.start_node(*node),
            Self::Pause(node) => cluster.process(*node)?.resume(),
            Self::Isolate(..) | Self::OneWay(..) => {
                net.heal();
                Ok(())
            }
            Self::FullDisk(_) => disk.as_ref().context("a disk to relieve")?.relieve(),
            Self::SlowDisk(_) => disk.as_mut().context("a disk to speed up")?.speed_up(),
        }
    }
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill(nodes) => write!(f, "kill -9 {nodes:?}"),
            Self::Restart(node) => write!(f, "restart {node:?}"),
            Self::Pause(node) => write!(f, "pause {node:?}"),
            Self::Isolate(nodes, fault) => write!(f, "{fault:?} around {nodes:?}"),
            Self::OneWay(from, to) => write!(f, "silence from {from:?} to {to:?}"),
            Self::FullDisk(node) => write!(f, "a full disk under {node:?}"),
            Self::SlowDisk(node) => write!(f, "a slow disk under {node:?}"),
        }
    }
}

/// What a round consisted of.
#[derive(Debug, Clone, Copy, Default)]
pub struct Summary {
    /// Things that broke.
    pub troubles: usize,
    /// Records of idempotent writers.
    pub records: u64,
    /// Transactions.
    pub transactions: Figures,
    /// Records with idempotency keys.
    pub keyed: keyed::Figures,
    /// Conditional appends.
    pub conditional: conditional::Figures,
}

impl Summary {
    /// Adds another round's.
    pub fn add(&mut self, other: &Self) {
        self.troubles += other.troubles;
        self.records += other.records;
        self.transactions.committed += other.transactions.committed;
        self.transactions.recovered += other.transactions.recovered;
        self.transactions.aborted += other.transactions.aborted;
        self.transactions.values += other.transactions.values;
        self.keyed.stored += other.keyed.stored;
        self.keyed.repeated += other.keyed.repeated;
        self.conditional.stored += other.conditional.stored;
        self.conditional.refused += other.conditional.refused;
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { troubles, records, transactions, keyed, conditional } = self;
        let Figures { committed, recovered, aborted, values } = transactions;
        write!(
            f,
            "{troubles} troubles, {records} records, {committed} transactions committed ({recovered} of them unknown \
             to their client) and {aborted} not, {values} values in lists, {keyed}, {conditional}"
        )
    }
}

/// A cluster for ordeals: 3 controllers, 3 brokers, 2 coordinators of each kind, and what can break between and under them.
#[derive(Debug)]
pub struct Ordeal {
    // Fields drop in this order: a folder with a disk in it can't be deleted.
    disk: Option<SmallDisk>,
    cluster: Cluster,
    net: Net,
}

impl Ordeal {
    /// Starts the cluster.
    ///
    /// # Errors
    /// One of its processes does not become ready.
    pub fn start() -> Result<Self> {
        let net = Net::new();
        let mut cluster = Cluster::on(&net, 3, SMALL, &[])?;
        let disk = SmallDisk::mount(&cluster.path(&cluster.name(Node::Broker(SMALL))), SMALL_MEBIBYTES)?;
        cluster.add_broker()?;
        for kind in Kind::ALL {
            for _ in 0..2 {
                cluster.add(kind)?;
            }
        }
        Ok(Self { cluster, net, disk })
    }

    /// One round on topics of its own: loads, `troubles` one after the other, and the verdict. What breaks follows from the
    /// seed, what it meets does not.
    ///
    /// # Errors
    /// An anomaly, an error that clients don't go on after, or a cluster that does not serve again by itself.
    pub fn round(&mut self, seed: u64, troubles: usize) -> Result<Summary> {
        let mut rng = Rng::new(seed);
        let (plain, lists) = (format!("set-{seed}"), format!("lists-{seed}"));
        let plan = append::Plan { databases: 3, clients: 2, partitions: 3, isolation: READ_COMMITTED, seed };
        self.cluster.create_topic(&plain, PARTITIONS, 3)?;
        for topic in plan.topics(&lists) {
            self.cluster.create_topic(&topic, plan.partitions, 3)?;
        }
        let (orders, ledger) = (format!("orders-{seed}"), format!("ledger-{seed}"));
        let create = ["topic", "create", &orders, "-p", "1", "-r", "3", "--set", keyed::KEYS_ON];
        self.cluster.semel(30, &create)?.ok()?;
        self.cluster.create_topic(&ledger, 1, 3)?;
        let bootstrap = self.cluster.addresses();
        let services = keyed::Load::start(&bootstrap, &orders, seed);
        let racers = conditional::Load::start(&bootstrap, &ledger, RACERS, conditional::HEADER);
        let writers = set::Load::start(&bootstrap, &plain, PARTITIONS);
        let transactions = append::Load::start(&bootstrap, &lists, plan);
        let struck = (0..troubles).try_for_each(|number| {
            let what = self.suffer(&mut rng, number)?;
            writers.await_more(20, HEALING).with_context(|| format!("idempotent writers after {what}"))?;
            services.await_more(10, HEALING).with_context(|| format!("writers with keys after {what}"))?;
            racers.await_more(5, HEALING).with_context(|| format!("conditional writers after {what}"))?;
            transactions.await_more(10, HEALING).with_context(|| format!("transactions after {what}"))
        });
        // The clients know more about what went wrong than whoever waited for them.
        let ended = (writers.finish(), transactions.finish(), services.finish(), racers.finish(), struck);
        let (written, transacted, ordered, raced) = match ended {
            (Ok(written), Ok(transacted), Ok(ordered), Ok(raced), Ok(())) => {
                (written, transacted, ordered, raced)
            }
            (written, transacted, ordered, raced, struck) => {
                let reasons = [struck.err(), written.err(), transacted.err(), ordered.err(), raced.err()];
                let reasons: Vec<_> = reasons.iter().flatten().map(|reason| format!("{reason:#}")).collect();
                bail!("{}", reasons.join("; "));
            }
        };
        // A broker whose links have failed again and again stays isolated for up to five minutes.
        wait::until("the end of isolations", HEALING * 5, || Ok(self.cluster.await_in_sync(&plain, 3).ok()))
            .or_else(|_| self.cluster.await_in_sync(&plain, 3))?;
        let records = written.check(&bootstrap)?;
        for partition in 0..PARTITIONS.unsigned_abs() as usize {
            self.cluster.await_same_bytes(&plain, partition)?;
        }
        let transactions = transacted.check(&bootstrap)?;
        let (keyed, conditional) = (ordered.check(&bootstrap)?, raced.check(&bootstrap)?);
        // The disks are not made for more than a few rounds.
        for topic in plan.topics(&lists).into_iter().chain([plain, orders, ledger]) {
            self.cluster.semel(30, &["topic", "delete", "--yes", &topic])?.ok()?;
        }
        Ok(Summary { troubles, records, transactions, keyed, conditional })
    }

    /// Something breaks, perhaps something else meanwhile, and both are mended. Gives what it was.
    fn suffer(&mut self, rng: &mut Rng, number: usize) -> Result<String> {
        let mut together = vec![Trouble::any(rng, self)];
        let second = Trouble::any(rng, self);
        if rng.below(4) == 0 && !second.touches().iter().any(|node| together[0].touches().contains(node)) {
            together.push(second);
        }
        // Mostly shorter than any timeout, sometimes longer than a broker's session.
        let lasts = Duration::from_millis(if rng.below(5) == 0 { 12_000 } else { 50 + rng.below(2_000) });
        let names: Vec<_> = together.iter().map(ToString::to_string).collect();
        let what = format!("trouble {number}, {} for {lasts:?}", names.join(" and "));
        println!("{what}");
        together.iter().try_for_each(|trouble| trouble.strike(self)).with_context(|| what.clone())?;
        thread::sleep(lasts);
        // A process is ready only once it has found others: the network and who stands still come first.
        together.sort_by_key(|trouble| match trouble {
            Trouble::Isolate(..) | Trouble::OneWay(..) | Trouble::FullDisk(_) | Trouble::SlowDisk(_) => 0,
            Trouble::Pause(_) => 1,
            Trouble::Kill(_) | Trouble::Restart(_) => 2,
        });
        together.iter().try_for_each(|trouble| trouble.mend(self)).with_context(|| what.clone())?;
        Ok(what)
    }

    /// Stops the cluster; each process must end with success.
    ///
    /// # Errors
    /// One does not.
    pub fn stop(mut self) -> Result<()> {
        self.cluster.halt()
    }

    /// Kills everything and leaves logs and data; gives their folder. What was on a small disk is gone.
    #[must_use]
    pub fn keep(self) -> PathBuf {
        self.cluster.keep()
    }
}
