//! The nodes of the new cluster, and where replicas go.

use std::{collections::BTreeSet, fmt, str::FromStr};

use anyhow::{Result, ensure};
use semel_model::{BrokerId, ControllerId};

use crate::restore::RestoreArgs;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Node {
    Controller(ControllerId),
    Broker(BrokerId),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NewBroker {
    id: BrokerId,
    rack: Option<String>,
}

/// Sorted by id, so that the order on the command line does not matter.
pub(crate) struct Layout {
    pub(crate) brokers: Vec<NewBroker>,
    pub(crate) controllers: Vec<ControllerId>,
    /// How many partitions each broker follows so far.
    follows: Vec<usize>,
    placed: usize,
}

impl Layout {
    pub(crate) fn new(arguments: &RestoreArgs) -> Result<Self> {
        let mut brokers = arguments.brokers.clone();
        let mut controllers: Vec<_> = arguments.controllers.iter().copied().map(ControllerId).collect();
        if brokers.is_empty() {
            brokers.push(NewBroker { id: BrokerId(0), rack: None });
        }
        if controllers.is_empty() {
            controllers.push(ControllerId(1));
        }
        brokers.sort();
        controllers.sort();
        let (count, mut nodes) = (brokers.len(), BTreeSet::new());
        let layout = Self { brokers, controllers, follows: vec![0; count], placed: 0 };
        for node in layout.nodes() {
            ensure!(nodes.insert(node), "{node} is listed twice");
        }
        ensure!(
            arguments.node.is_none_or(|node| nodes.contains(&node)),
            "--node is not among --brokers and --controllers"
        );
        ensure!(
            arguments.replication_factor.is_none_or(|factor| usize::from(factor) <= count),
            "--replication-factor is larger than the number of brokers, {count}"
        );
        Ok(layout)
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = Node> {
        self.controllers
            .iter()
            .copied()
            .map(Node::Controller)
            .chain(self.brokers.iter().map(|broker| Node::Broker(broker.id)))
    }

    /// The replicas of the next partition, at most one on each broker. Leaders take turns; followers go to other racks first, then to the
    /// emptiest brokers.
    pub(crate) fn place(&mut self, factor: usize) -> Vec<BrokerId> {
        let count = self.brokers.len();
        let mut chosen = vec![self.placed % count];
        // Ties are broken differently in each round, so that the same brokers do not always meet.
        let first = self.placed + self.placed / count;
        for _ in 1..factor.min(count) {
            let in_rack = |at: usize| {
                chosen.iter().filter(|other| self.brokers[**other].rack == self.brokers[at].rack).count()
            };
            let free = (first..first + count).map(|at| at % count).filter(|at| !chosen.contains(at));
            let Some(next) = free.min_by_key(|at| (in_rack(*at), self.follows[*at])) else { break };
            self.follows[next] += 1;
            chosen.push(next);
        }
        self.placed += 1;
        chosen.into_iter().map(|at| self.brokers[at].id).collect()
    }
}

impl FromStr for NewBroker {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (id, rack) =
            text.split_once(':').map_or((text, None), |(id, rack)| (id, Some(rack.trim().to_owned())));
        let id = id.trim().parse().ok().filter(|id| *id >= 0 && rack.as_deref() != Some(""));
        Ok(Self { id: BrokerId(id.ok_or("expected a broker id, or ID:RACK")?), rack })
    }
}

impl fmt::Display for NewBroker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.id)?;
        self.rack.iter().try_for_each(|rack| write!(f, ":{rack}"))
    }
}

impl FromStr for Node {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let node = match text.split_once('-') {
            Some(("broker", id)) => id.parse().ok().map(BrokerId).map(Self::Broker),
            Some(("controller", id)) => id.parse().ok().map(ControllerId).map(Self::Controller),
            _ => None,
        };
        node.ok_or("expected broker-ID or controller-ID")
    }
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Controller(id) => write!(f, "controller-{id}"),
            Self::Broker(id) => write!(f, "broker-{id}"),
        }
    }
}
