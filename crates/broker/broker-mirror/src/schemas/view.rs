//! A registry's contents, kept up to date with few requests.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use semel_registry_client::{
    Deleted, Error, Registry, StoredVersion, SubjectVersion,
    import::{Scope, Snapshot, list_versions, supported},
    optional, retry,
};
use tokio::time::Instant;

use super::RETRY_LIMIT;

pub(super) const CONCURRENT_REQUESTS: usize = 8;
/// Confluent's default limit for one response.
const PAGE_VERSIONS: usize = 1000;
/// Of one registry's versions in memory.
const BYTES_MAX: usize = 256 << 20;
/// No call lists the subjects' settings, so a routine refresh reads only this many of them again, the stalest first.
const ROUTINE_CONFIGS: usize = 16;
/// A final refresh reads them all again, unless that keeps writers waiting for longer than this.
const FINAL_CONFIGS_TIME: Duration = Duration::from_secs(5);

type Versions = BTreeMap<SubjectVersion, StoredVersion>;

pub(super) struct RegistryView {
    pub(super) registry: Registry,
    pub(super) is_semel: bool,
    /// Without modes: they are not copied.
    pub(super) snapshot: Snapshot,
    /// The ids of the versions that were seen, and then deleted permanently.
    pub(super) removed: BTreeMap<SubjectVersion, i32>,
    /// When each scope's settings were read. Every refresh reads those that are absent.
    pub(super) configs_read: BTreeMap<Scope, Instant>,
}

impl RegistryView {
    pub(super) fn new(registry: Registry) -> Self {
        Self {
            registry,
            is_semel: false,
            snapshot: Snapshot::default(),
            removed: BTreeMap::new(),
            configs_read: BTreeMap::new(),
        }
    }

    /// A cheap hint. It misses deletions, settings, and a known schema in another subject.
    pub(super) async fn has_new_ids(&self) -> bool {
        self.registry.highest_id(self.known_id()).await.is_ok_and(|id| id != self.snapshot.highest_id)
    }

    pub(super) fn subjects(&self) -> BTreeSet<String> {
        self.snapshot.versions.keys().map(|name| name.subject.clone()).collect()
    }

    pub(super) async fn refresh_versions(&mut self) -> Result<(), Error> {
        let registry = &self.registry.clone();
        self.is_semel = registry.is_semel().await?;
        let names = retry(RETRY_LIMIT, || registry.subjects(Deleted::Include)).await?;
        // Before the versions, so that a schema that is registered in between still counts as new.
        let known_id = self.known_id();
        let mut highest_id = retry(RETRY_LIMIT, || registry.highest_id(known_id)).await?;
        // Some registries lack the listing, deny it to this user, or send too much. The subjects are then read one by one.
        let (mut versions, active) =
            tokio::try_join!(list(registry, true), list(registry, false)).unwrap_or_default();
        let known = &self.snapshot.versions;
        let mut unsure: BTreeSet<_> = names.into_iter().collect();
        unsure.retain(|subject| of_subject(&versions, subject).next().is_none());
        // Pages shift when the registry changes, so a listing alone does not prove a deletion.
        for (name, stored) in &mut versions {
            stored.deleted = !active.contains_key(name);
            if stored.deleted != known.get(name).is_some_and(|old| old.deleted) {
                unsure.insert(name.subject.clone());
            }
        }
        let unlisted = known.keys().chain(active.keys()).filter(|name| !versions.contains_key(name));
        unsure.extend(unlisted.map(|name| name.subject.clone()));
        drop(active);
        versions.retain(|name, _| !unsure.contains(&name.subject));
        let mut bytes = 0;
        let mut reads = stream::iter(unsure)
            .map(|subject| read_subject(registry, subject, known))
            .buffer_unordered(CONCURRENT_REQUESTS);
        while let Some(read) = reads.try_next().await? {
            for stored in read {
                count_bytes(&mut bytes, &stored)?;
                versions.insert(stored.name(), stored);
            }
        }
        drop(reads);

        for (name, stored) in &versions {
            // A subject's settings tend to change along with its versions.
            if known.get(name) != Some(stored) {
                self.configs_read.remove(&Some(name.subject.clone()));
            }
        }
        let before = std::mem::replace(&mut self.snapshot.versions, versions);
        self.removed.extend(before.into_iter().map(|(name, stored)| (name, stored.version.id)));
        self.removed.retain(|name, _| !self.snapshot.versions.contains_key(name));
        if highest_id.is_none() && self.known_id() != known_id {
            highest_id = retry(RETRY_LIMIT, || registry.highest_id(self.known_id())).await?;
        }
        self.snapshot.highest_id = highest_id;
        if self.is_semel {
            self.snapshot.retired_ids = retry(RETRY_LIMIT, || registry.retired_ids()).await?;
        }
        Ok(())
    }

    pub(super) async fn refresh_configs(&mut self, is_final: bool) -> Result<(), Error> {
        let scopes = self.snapshot.scopes();
        self.snapshot.configs.retain(|(scope, _), _| scopes.contains(scope));
        self.configs_read.retain(|scope, _| scope.is_some() && scopes.contains(scope));
        let unread = scopes.len() - self.configs_read.len();
        let mut scopes = Vec::from_iter(scopes);
        scopes.sort_by_cached_key(|scope| self.configs_read.get(scope).copied());
        if !is_final {
            scopes.truncate(unread + ROUTINE_CONFIGS);
        }
        let (registry, began) = (&self.registry, Instant::now());
        let read = |scope: Scope| async move {
            let config = supported(retry(RETRY_LIMIT, || registry.config(scope.as_deref())).await)?;
            Ok::<_, Error>((scope, config.unwrap_or_default()))
        };
        let mut reads = stream::iter(scopes).map(read).buffered(CONCURRENT_REQUESTS).enumerate();
        while let Some((index, read)) = reads.next().await {
            let (scope, config) = read?;
            let old = self.snapshot.configs.range((scope.clone(), String::new())..).map(|(key, _)| key);
            for key in Vec::from_iter(old.take_while(|key| key.0 == scope).cloned()) {
                self.snapshot.configs.remove(&key);
            }
            self.snapshot.add_config(&scope, config);
            self.configs_read.insert(scope, began);
            if index >= unread + ROUTINE_CONFIGS && began.elapsed() > FINAL_CONFIGS_TIME {
                tracing::warn!(%registry, read = index, "no time to read the settings of every subject again");
                break;
            }
        }
        Ok(())
    }

    fn known_id(&self) -> Option<i32> {
        self.snapshot.known_id()
    }
}

/// Ends at a page with nothing new, because a registry may lower the limit or ignore the offset.
async fn list(registry: &Registry, deleted: bool) -> Result<Versions, Error> {
    let (mut versions, mut offset, mut bytes) = (Versions::new(), 0, 0);
    loop {
        let path = format!("/schemas?deleted={deleted}&offset={offset}&limit={PAGE_VERSIONS}");
        let page = retry(RETRY_LIMIT / 5, || registry.get::<Vec<StoredVersion>>(&path)).await?;
        let before = versions.len();
        offset += page.len();
        for stored in page {
            count_bytes(&mut bytes, &stored)?;
            versions.insert(stored.name(), stored);
        }
        if versions.len() == before {
            return Ok(versions);
        }
    }
}

/// Numbers are reused only after the later ones are deleted, so the versions before an unchanged one need no request.
async fn read_subject(
    registry: &Registry,
    subject: String,
    known: &Versions,
) -> Result<Vec<StoredVersion>, Error> {
    let (mut versions, mut is_unchanged, mut bytes) = (Vec::new(), false, 0);
    for (version, deleted) in list_versions(registry, &subject, RETRY_LIMIT).await?.into_iter().rev() {
        let old = known.get(&SubjectVersion { subject: subject.clone(), version });
        let stored = match old {
            Some(old) if is_unchanged => Some(old.clone()),
            _ => optional(retry(RETRY_LIMIT, || registry.export(&subject, version)).await)?,
        };
        let Some(stored) = stored else { continue };
        is_unchanged = old.is_some_and(|old| old.version == stored.version);
        count_bytes(&mut bytes, &stored)?;
        versions.push(StoredVersion { deleted, ..stored });
    }
    Ok(versions)
}

fn of_subject<'a>(versions: &'a Versions, subject: &str) -> impl Iterator<Item = &'a StoredVersion> {
    let name = |version| SubjectVersion { subject: subject.to_owned(), version };
    versions.range(name(0)..=name(i32::MAX)).map(|(_, stored)| stored)
}

fn count_bytes(total: &mut usize, stored: &StoredVersion) -> Result<(), Error> {
    *total +=
        size_of::<StoredVersion>() + stored.version.subject.len() + stored.version.definition.schema.len();
    if *total <= BYTES_MAX {
        return Ok(());
    }
    let message = format!("it has more than {} MiB of schemas; use `semel schema import`", BYTES_MAX >> 20);
    Err(Error { kind: semel_registry_client::ErrorKind::Invalid, code: None, message })
}
