//! Which registry has the original of a subject: that of the cluster that has its topic.

use std::collections::{BTreeMap, BTreeSet};

use semel_metadata::ClusterImage;
use semel_mirror::catalog::{Side, owners::topics_owned_by};
use semel_registry_client::{SubjectVersion, import::Snapshot, split_context};

/// The mirrored topics, by their owners.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Owners {
    source: BTreeSet<String>,
    here: BTreeSet<String>,
}

impl Owners {
    pub(super) fn of(image: &ClusterImage) -> Self {
        let owned_by = |side| topics_owned_by(image, side).into_iter().map(str::to_owned).collect();
        Self { source: owned_by(Side::Source), here: owned_by(Side::Here) }
    }

    /// The versions `here` whose deletion at the source is not copied. A subject without a topic may be in use by a wave that has moved.
    pub(super) fn in_use(&self, here: &Snapshot) -> BTreeSet<SubjectVersion> {
        let live = here.versions.iter().filter(|(name, stored)| {
            !stored.deleted && !self.here.is_empty() && self.owner(&name.subject) != Some(Side::Source)
        });
        here.with_references(live.map(|(name, _)| name.clone()).collect())
    }

    /// Takes the changes out of `from` that must not reach `to`, the registry of `destination`. Returns what applications would miss there.
    pub(super) fn protect(&self, from: &mut Snapshot, to: &Snapshot, destination: Side) -> Vec<String> {
        let in_use = if destination == Side::Here { self.in_use(to) } else { BTreeSet::new() };
        let mut theirs: BTreeSet<_> = to.versions.keys().map(|name| &*name.subject).collect();
        theirs.retain(|subject| self.owner(subject) == Some(destination));
        // A deletion also removes the settings of its subject or context.
        let mut kept: BTreeSet<_> = in_use.iter().flat_map(scopes).collect();
        for name in from.versions.iter().filter(|(_, stored)| !stored.deleted).map(|(name, _)| name) {
            scopes(name).iter().for_each(|scope| _ = kept.remove(*scope));
        }
        let is_kept = |scope: &Option<String>| {
            scope.as_deref().is_some_and(|one| theirs.contains(one) || kept.contains(one))
        };
        from.configs.retain(|(scope, _), _| !is_kept(scope));
        let own_configs = to.configs.iter().filter(|((scope, _), _)| is_kept(scope));
        from.configs.extend(own_configs.map(|(key, value)| (key.clone(), value.clone())));
        let latest: BTreeMap<_, _> = to.versions.keys().map(|name| (&*name.subject, name.version)).collect();
        let mut missed = Vec::new();
        from.versions.retain(|name, stored| {
            let (id, is_theirs) = (stored.version.id, theirs.contains(&*name.subject));
            match to.versions.get(name) {
                Some(copy) if copy.version.id == id => {
                    if is_theirs || in_use.contains(name) {
                        stored.deleted = copy.deleted;
                    } else if destination == Side::Source
                        && copy.deleted
                        && !stored.deleted
                        && self.owner(&name.subject) != Some(Side::Source)
                    {
                        missed.push(format!("{name} (deleted {destination})"));
                    }
                    true
                }
                // Records of a later wave may have its id. A gap among the versions here is a permanent deletion.
                None if destination == Side::Here => {
                    !is_theirs || latest.get(&*name.subject) < Some(&name.version)
                }
                _ => {
                    missed.extend((is_theirs && !stored.deleted).then(|| {
                        format!("{name} (id {id}, registered in the cluster that does not own its topic)")
                    }));
                    !is_theirs
                }
            }
        });
        missed
    }

    /// For `TOPIC-key`, `TOPIC-value` and `TOPIC-` followed by a full record name.
    fn owner(&self, subject: &str) -> Option<Side> {
        let (topic, _) = split_context(subject)
            .1
            .rsplit_once('-')
            .filter(|(_, rest)| matches!(*rest, "key" | "value") || rest.contains('.'))?;
        [(Side::Source, &self.source), (Side::Here, &self.here)]
            .into_iter()
            .find_map(|(side, topics)| topics.contains(topic).then_some(side))
    }
}

fn scopes(name: &SubjectVersion) -> [&str; 2] {
    [split_context(&name.subject).0, &name.subject]
}

#[cfg(test)]
mod tests {
    use semel_registry_client::{Definition, SchemaVersion, StoredVersion};

    use super::*;

    /// Each is a subject, a version, an id, and whether it is deleted.
    fn snapshot(versions: &[(&str, i32, i32, bool)]) -> Snapshot {
        let mut snapshot = Snapshot::default();
        for &(subject, version, id, deleted) in versions {
            let version =
                SchemaVersion { subject: subject.into(), version, id, definition: Definition::default() };
            snapshot.add_version(StoredVersion { version, guid: None, deleted });
        }
        snapshot
    }

    #[test]
    fn tidying_the_source_leaves_a_moved_wave_its_schemas() {
        let owners = Owners { source: ["b".into()].into(), here: ["a".into(), "c".into()].into() };
        let here = [
            ("a-value", 1, 1, false),
            ("a-value", 2, 10_002, false),
            ("b-value", 1, 2, false),
            ("money", 1, 3, false),
        ];
        let mut source = snapshot(&[
            ("a-value", 1, 1, true),
            ("a-value", 2, 4, false),
            ("a-value", 3, 6, false),
            ("b-value", 1, 2, true),
            ("c-value", 1, 5, false),
            ("money", 1, 3, true),
        ]);
        let mut target = snapshot(&here);
        target.configs.insert((Some("money".into()), "compatibility".into()), "FULL".into());
        let missed = owners.protect(&mut source, &target, Side::Here);
        let expected =
            [here[0], ("a-value", 3, 6, false), ("b-value", 1, 2, true), ("c-value", 1, 5, false), here[3]];
        assert_eq!((source.versions, &source.configs), (snapshot(&expected).versions, &target.configs));
        assert!(matches!(&missed[..], [one] if one.contains("id 4")), "{missed:?}");
    }

    #[test]
    fn a_version_stays_while_a_moved_schema_references_it() {
        let owners = Owners { source: ["b".into()].into(), here: ["a".into()].into() };
        let mut here =
            snapshot(&[("a-value", 1, 1, false), ("b-value", 1, 2, false), ("b-value", 2, 3, false)]);
        let reference = serde_json::json!([{"name": "b", "subject": "b-value", "version": 1}]);
        here.versions.values_mut().next().unwrap().version.definition.references =
            serde_json::from_value(reference).unwrap();
        let mut source = snapshot(&[("b-value", 1, 2, true), ("b-value", 2, 3, true)]);
        owners.protect(&mut source, &here, Side::Here);
        assert_eq!(source.versions, snapshot(&[("b-value", 1, 2, false), ("b-value", 2, 3, true)]).versions);
    }

    #[test]
    fn the_way_back_names_what_was_tidied_away() {
        let owners = Owners { source: BTreeSet::new(), here: ["a".into()].into() };
        let [mut here, source] = [false, true].map(|deleted| snapshot(&[("a-value", 1, 1, deleted)]));
        assert!(owners.protect(&mut here, &source, Side::Source).concat().contains("deleted at the source"));
    }
}
