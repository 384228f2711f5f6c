//! The Kafka settings that say who a node is, where its data lies and where the controllers are.

use std::path::{Path, PathBuf};

use super::{
    listeners::Listeners,
    sources::{Setting, Sources},
};

/// The controller's directory inside a log directory that it shares with a broker, which passes over what is no partition.
const CONTROLLER_DIR: &str = "semel-controller";

/// Those settings, taken out of the others: what a node reports of them is what its own keys say.
#[derive(Debug)]
#[non_exhaustive]
pub struct Topology {
    /// `node.id`, or else `broker.id`.
    pub node_id: Option<Setting>,
    /// `broker.rack`.
    pub rack: Option<Setting>,
    /// `log.dirs`, or else `log.dir`.
    pub log_dirs: Option<Setting>,
    /// `metadata.log.dir`.
    pub metadata_dir: Option<Setting>,
    /// `process.roles`.
    pub roles: Option<Setting>,
    /// `controller.quorum.voters`.
    pub voters: Option<Setting>,
    /// `controller.quorum.bootstrap.servers`.
    pub bootstrap_servers: Option<Setting>,
    /// `listeners` and what belongs to it.
    pub listeners: Listeners,
}

impl Topology {
    /// Takes them out of `sources`.
    pub fn take(sources: &mut Sources) -> Self {
        let mut either = |names: [&str; 2]| {
            // -1 is Kafka's "not set" for both ids.
            let [first, second] =
                names.map(|name| sources.take_setting(name).filter(|one| one.value != "-1"));
            if let (Some(first), Some(second)) = (&first, &second)
                && first.value != second.value
            {
                sources.warn(format!("{} is ignored: {} is set too", second.as_origin(), first.name));
            }
            first.or(second)
        };
        Self {
            node_id: either(["node.id", "broker.id"]),
            log_dirs: either(["log.dirs", "log.dir"]),
            rack: sources.take_setting("broker.rack"),
            metadata_dir: sources.take_setting("metadata.log.dir"),
            roles: sources.take_setting("process.roles"),
            voters: sources.take_setting("controller.quorum.voters"),
            bootstrap_servers: sources.take_setting("controller.quorum.bootstrap.servers"),
            listeners: Listeners::take(sources),
        }
    }

    /// Whether `process.roles` names this role.
    #[must_use]
    pub fn has_role(&self, role: &str) -> bool {
        let names = |roles: &Setting| {
            semel_model::input::list(&roles.value).any(|one| one.eq_ignore_ascii_case(role))
        };
        self.roles.as_ref().is_some_and(names)
    }

    /// Refuses a file that is not for `role`, and warns if it is for the `other` one too.
    pub fn expect_role(&self, sources: &mut Sources, role: &str, other: &str) {
        let Some(roles) = &self.roles else { return };
        if !self.has_role(role) {
            let message =
                format!("this program is a {role}, but {:?} does not include that role", roles.value);
            let remedy = if self.has_role(other) { format!(": run semel-{other}") } else { String::new() };
            sources.reject(roles, message + &remedy);
        } else if self.has_role(other) {
            sources.warn(format!(
                "{}: this process is only the {role}; run semel-{other} and both coordinators too, or `semel dev` for all in one",
                roles.as_origin()
            ));
        }
    }

    /// Offers the addresses of the quorum to the key `controllers`.
    pub fn offer_controllers(&self, sources: &mut Sources) {
        let Some(quorum) = self.voters.as_ref().or(self.bootstrap_servers.as_ref()) else { return };
        let addresses: Vec<_> =
            semel_model::input::list(&quorum.value).filter_map(|one| one.rsplit('@').next()).collect();
        sources.offer("controllers", &addresses.join(","), quorum);
    }

    /// The controller's data directory and the setting that it follows from: as in Kafka, `metadata.log.dir` or else the first of
    /// `log.dirs`. If a broker has that directory too (`is_shared`), it is `semel-controller` inside.
    #[must_use]
    pub fn controller_dir(&self, sources: &Sources, is_shared: bool) -> Option<(PathBuf, &Setting)> {
        let from = self.metadata_dir.as_ref().or(self.log_dirs.as_ref())?;
        let brokers = self.log_dirs.iter().filter(|_| is_shared).flat_map(|dirs| sources.paths(dirs));
        let (brokers, named): (Vec<PathBuf>, _) = (brokers.collect(), sources.paths(from));
        let first = named.first()?;
        let dir = if brokers.contains(first) { Self::controller_dir_among(&named)? } else { first.clone() };
        Some((dir, from))
    }

    /// Refuses directories that Kafka's controller has written: a new cluster must not begin beside the one that was meant.
    pub fn refuse_kafkas_metadata(sources: &mut Sources, dirs: &Setting) {
        if sources.paths(dirs).iter().any(|dir| dir.join("__cluster_metadata-0").exists()) {
            let message =
                "it has Apache Kafka's metadata: run `semel import`, and pass its output directory to --data";
            sources.refuse(&dirs.origin, &dirs.name, message.to_owned());
        }
    }

    /// The controller's directory inside one of a broker's: the one that exists, as the list may have been reordered, or else the
    /// first.
    #[must_use]
    pub fn controller_dir_among(log_dirs: &[impl AsRef<Path>]) -> Option<PathBuf> {
        let mut all = log_dirs.iter().map(|dir| dir.as_ref().join(CONTROLLER_DIR));
        all.clone().find(|dir| dir.exists()).or_else(|| all.next())
    }
}
