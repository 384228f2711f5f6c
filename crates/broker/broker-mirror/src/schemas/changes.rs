//! Decides what a pass writes: the plan of an import, adjusted for registries that are both in use.

use std::collections::{BTreeMap, BTreeSet};

use semel_registry_client::{
    StoredVersion, SubjectVersion,
    import::{Plan, Scope, Snapshot},
};
use serde_json::{Map, Value};

/// Ids above the source's that are left to it. It may assign some unseen before a forced cutover, or to applications that stay there.
pub(super) const RESERVED_IDS: i32 = 10_000;

pub(super) enum Change {
    ReserveIds(i32),
    Import(Box<StoredVersion>),
    RetireId(String, String),
    ResetConfig(Scope),
    SetConfig(Scope, Map<String, Value>),
}

impl Change {
    pub(super) fn version(&self) -> Option<&StoredVersion> {
        if let Self::Import(stored) = self { Some(stored) } else { None }
    }
}

pub(super) struct Changes {
    /// In the order in which to make them.
    pub(super) writes: Vec<Change>,
    pub(super) in_sync: usize,
    /// Versions and ids that cannot be copied.
    pub(super) conflicts: Vec<String>,
    /// Features that are left out.
    pub(super) unsupported: Vec<String>,
    /// Versions that the destination lacks although nothing conflicts, because of who owns their subjects.
    pub(super) missed: Vec<String>,
}

impl Changes {
    /// `removed` has the ids of the versions that the source has deleted permanently.
    pub(super) fn forward(
        mut source: Snapshot,
        removed: &BTreeMap<SubjectVersion, i32>,
        mut here: Snapshot,
    ) -> Self {
        // Counted from the ids in use, or two registries that mirror each other would outbid each other for ever.
        let reserved = source.highest_id_in_use().unwrap_or(0).checked_add(RESERVED_IDS);
        source.highest_id = source.highest_id.max(reserved);
        let stale = stale_configs(&source, &here);
        here.configs.retain(|(scope, _), _| !stale.contains(scope));
        let mut changes = Self::of(&source, &here, stale.into_iter().map(Change::ResetConfig).collect());
        // Only softly, so that the records that use them stay readable.
        for (name, id) in removed {
            if let Some(copy) = here.versions.get(name).filter(|copy| copy.version.id == *id && !copy.deleted)
            {
                changes
                    .writes
                    .push(Change::Import(Box::new(StoredVersion { deleted: true, ..copy.clone() })));
            }
        }
        changes
    }

    /// The source may have stayed in use, so its own deletions and settings are kept.
    pub(super) fn back(mut here: Snapshot, mut source: Snapshot, is_source_semel: bool) -> Self {
        let scopes = source.scopes();
        here.configs.retain(|(scope, _), _| !scopes.contains(scope));
        for (name, stored) in &mut here.versions {
            stored.deleted |= source.versions.get(name).is_some_and(|theirs| theirs.deleted);
        }
        if !is_source_semel {
            here.retired_ids.clear();
            // Another registry computes its own.
            here.versions
                .values_mut()
                .chain(source.versions.values_mut())
                .for_each(|stored| stored.guid = None);
        }
        let mut changes = Self::of(&here, &source, Vec::new());
        changes
            .writes
            .retain(|change| changes.conflicts.is_empty() && !matches!(change, Change::ReserveIds(_)));
        changes
    }

    fn of(from: &Snapshot, to: &Snapshot, mut writes: Vec<Change>) -> Self {
        let plan = Plan::new(from, to);
        // Before the versions, so that no new schema takes one of their ids if the pass stops.
        writes.extend(plan.raises_highest_id.then_some(Change::ReserveIds(plan.highest_id)));
        for (scope, name, value) in plan.configs {
            writes.push(Change::SetConfig(scope.clone(), Map::from_iter([(name.to_owned(), value.clone())])));
        }
        writes.extend(plan.versions.into_iter().map(|stored| Change::Import(Box::new(stored.clone()))));
        writes.extend(
            plan.retired_ids.into_iter().map(|(key, value)| Change::RetireId(key.into(), value.into())),
        );
        let conflicts = BTreeSet::from_iter(&plan.conflicts);
        let unsupported = plan.problems.into_iter().filter(|problem| !conflicts.contains(problem)).collect();
        Self {
            writes,
            in_sync: plan.already_present,
            conflicts: plan.conflicts,
            unsupported,
            missed: Vec::new(),
        }
    }
}

/// The source's scopes that have a setting here that they lack there.
fn stale_configs(source: &Snapshot, here: &Snapshot) -> BTreeSet<Scope> {
    let scopes = source.scopes();
    let is_set = |scope: &Scope, name: &str| source.configs.contains_key(&(scope.clone(), name.to_owned()));
    let stale = here.configs.keys().filter(|(scope, name)| {
        // Semel reports a level for the registry, and for any subject with settings, even if none is set.
        let is_implied = name == "compatibility" && (scope.is_none() || is_set(scope, "normalize"));
        scopes.contains(scope) && !is_set(scope, name) && !is_implied
    });
    stale.map(|(scope, _)| scope.clone()).collect()
}
