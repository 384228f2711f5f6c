//! The passes between two registries in one direction, and their pace.

use std::time::Duration;

use semel_mirror::catalog::some_of;
use semel_registry_client::{Error, StoredVersion};
use tokio::{task::spawn_blocking, time::Instant};

use super::{
    changes::{Change, Changes, RESERVED_IDS},
    connect::{Addresses, explain},
    owners::Owners,
    view::RegistryView,
    write,
};
use crate::catalog::Side;

/// Without a new id, the pause after a pass is this many times as long as its reads took, within the bounds below.
const PAUSE_FACTOR: u32 = 30;
const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(300);
/// A gap in the ids, then versions, then settings that only showed once their subjects existed, then a comparison that finds nothing.
const ROUNDS_MAX: usize = 4;
const WITHOUT_SCHEMAS: &str = "to go on without schemas, run `semel mirror alter NAME --schema-registry ''`";

pub(super) struct Session {
    pub(super) source: RegistryView,
    pub(super) here: RegistryView,
    /// Of the last pass.
    pub(super) result: Result<usize, String>,
    /// Of the last pass: [`Changes::missed`].
    pub(super) missed: Vec<String>,
    pub(super) owners: Owners,
    is_back: bool,
    /// Whether no subject of the source can have been left in `IMPORT` mode.
    are_modes_restored: bool,
    next_pass: Instant,
    /// As last logged.
    unsupported: Vec<String>,
}

impl Session {
    pub(super) fn new(addresses: &Addresses, to: Side) -> Result<Self, String> {
        Ok(Self {
            source: RegistryView::new(addresses.client(Side::Source)?),
            here: RegistryView::new(addresses.client(Side::Here)?),
            result: Ok(0),
            missed: Vec::new(),
            owners: Owners::default(),
            is_back: matches!(to, Side::Source),
            are_modes_restored: false,
            next_pass: Instant::now(),
            unsupported: Vec::new(),
        })
    }

    pub(super) async fn pass(&mut self, is_final: bool) {
        let origin = if self.is_back { &self.here } else { &self.source };
        if is_final || Instant::now() >= self.next_pass || origin.has_new_ids().await {
            self.result = self.sync(is_final).await;
        }
    }

    pub(super) async fn read_versions(&mut self) -> Result<(), String> {
        both(tokio::join!(Box::pin(self.source.refresh_versions()), Box::pin(self.here.refresh_versions())))?;
        if self.here.is_semel {
            return Ok(());
        }
        Err(format!(
            "schemas can be copied only to Semel's registry, and semel.schema.registry.url is {}",
            self.here.registry
        ))
    }

    pub(super) async fn read_configs(&mut self, is_final: bool) -> Result<(), String> {
        let source =
            async { if self.is_back { Ok(()) } else { self.source.refresh_configs(is_final).await } };
        both(tokio::join!(source, self.here.refresh_configs(is_final)))
    }

    pub(super) async fn compare(&self) -> Result<Changes, String> {
        let (mut source, mut here) = (self.source.snapshot.clone(), self.here.snapshot.clone());
        let (mut removed, is_semel, is_back) =
            (self.source.removed.clone(), self.source.is_semel, self.is_back);
        let owners = self.owners.clone();
        let compare = move || {
            if is_back {
                let missed = owners.protect(&mut here, &source, Side::Source);
                Changes { missed, ..Changes::back(here, source, is_semel) }
            } else {
                let (missed, in_use) = (owners.protect(&mut source, &here, Side::Here), owners.in_use(&here));
                removed.retain(|name, _| !in_use.contains(name));
                Changes { missed, ..Changes::forward(source, &removed, here) }
            }
        };
        spawn_blocking(compare).await.map_err(|error| format!("cannot compare the schemas: {error}"))
    }

    async fn sync(&mut self, is_final: bool) -> Result<usize, String> {
        let began = Instant::now();
        self.next_pass = began;
        self.read_versions().await?;
        self.next_pass = pause_end(began);
        self.read_configs(is_final).await?;
        if self.is_back && !self.source.is_semel && !self.are_modes_restored {
            let subjects = Vec::from_iter(self.here.subjects());
            write::leave_import_mode(&self.source.registry, subjects)
                .await
                .map_err(|error| explain(Side::Source, &error))?;
            self.are_modes_restored = true;
            // This takes a request for each subject, and follows every failed write.
            self.next_pass = pause_end(began);
        }
        for _ in 0..ROUNDS_MAX {
            let Changes { writes, in_sync, conflicts, unsupported, missed } = self.compare().await?;
            if unsupported != self.unsupported && !unsupported.is_empty() {
                tracing::warn!(
                    features = some_of(unsupported.iter()),
                    "a mirror leaves out features of a schema registry"
                );
            }
            if missed != self.missed && !missed.is_empty() {
                tracing::warn!(versions = some_of(missed.iter()), "a mirror does not copy some schemas");
            }
            (self.unsupported, self.missed) = (unsupported, missed);
            if !writes.is_empty() {
                self.write(writes).await?;
            } else if conflicts.is_empty() {
                return Ok(in_sync);
            } else {
                return Err(format!("{}; {WITHOUT_SCHEMAS}", describe_conflicts(&conflicts, self.is_back)));
            }
        }
        Err("the schema registries still differ after copying; check whether something else changes them"
            .to_owned())
    }

    async fn write(&mut self, writes: Vec<Change>) -> Result<(), String> {
        if !self.is_back {
            let failed = |error| explain(Side::Here, &error);
            write::apply(&mut self.here, writes).await.map_err(failed)?;
            self.here.refresh_versions().await.map_err(failed)?;
            return self.here.refresh_configs(false).await.map_err(failed);
        }
        let writes = self.keep_ids_apart(writes).await.map_err(|error| explain(Side::Here, &error))?;
        if let Err(error) = write::apply(&mut self.source, writes).await {
            self.are_modes_restored = false;
            return Err(format!(
                "cannot copy schemas back to {}; allow writes and IMPORT mode there, or register the schemas there with the same ids; {WITHOUT_SCHEMAS}",
                explain(Side::Source, &error)
            ));
        }
        self.source.refresh_versions().await.map_err(|error| explain(Side::Source, &error))
    }

    /// The source continues after the highest id that it gets. So a version goes there only once this registry has left a gap after it,
    /// and the last before the gap goes first.
    async fn keep_ids_apart(&mut self, mut writes: Vec<Change>) -> Result<Vec<Change>, Error> {
        let here = &self.here.snapshot;
        let settled = here.highest_id.unwrap_or(0) - RESERVED_IDS / 2;
        let reserved = here.highest_id_in_use().and_then(|id| id.checked_add(RESERVED_IDS));
        let count = writes.len();
        writes.retain(|change| {
            reserved.is_none() || change.version().is_none_or(|stored| stored.version.id <= settled)
        });
        let last = writes.iter().filter_map(Change::version).max_by_key(|stored| stored.version.id);
        let first = here.with_references(Vec::from_iter(last.map(StoredVersion::name)));
        writes.sort_by_key(|change| change.version().is_some_and(|stored| !first.contains(&stored.name())));
        if let Some(reserved) = reserved.filter(|_| writes.len() < count) {
            write::apply(&mut self.here, vec![Change::ReserveIds(reserved)]).await?;
            self.here.refresh_versions().await?;
            self.here.refresh_configs(false).await?;
        }
        Ok(writes)
    }
}

pub(super) fn describe_conflicts(conflicts: &[String], is_back: bool) -> String {
    let (target, for_ids) = if is_back {
        ("the source's", "")
    } else {
        (
            "this cluster's",
            " (if its id is taken here, start with an empty registry), or copy the rest with `semel schema import --allow-partial`",
        )
    };
    format!(
        "cannot copy schemas to {target} registry: {}; delete each such version permanently in one registry{for_ids}",
        some_of(conflicts.iter().map(|conflict| format!("{conflict:.300}")))
    )
}

fn pause_end(began: Instant) -> Instant {
    began + (began.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX)
}

fn both((source, here): (Result<(), Error>, Result<(), Error>)) -> Result<(), String> {
    source.map_err(|error| explain(Side::Source, &error))?;
    here.map_err(|error| explain(Side::Here, &error))
}
