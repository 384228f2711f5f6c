//! Which registry has the original of a subject: that of the cluster that has its topic.

use std::collections::BTreeSet;

use semel_metadata::ClusterImage;
use semel_mirror::catalog::{Side, owners::topics_owned_by};
use semel_registry_client::{import::Snapshot, split_context};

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

    /// Whether a deletion at the source is copied. A subject without a topic may be in use by a wave that has moved.
    pub(super) fn follows_deletion(&self, subject: &str) -> bool {
        self.here.is_empty() || self.owner(subject) == Some(Side::Source)
    }

    /// Takes the changes out of `from` that must not reach `to`, the registry of `destination`.
    pub(super) fn protect(&self, from: &mut Snapshot, to: &Snapshot, destination: Side) {
        let known: BTreeSet<_> = to.versions.keys().map(|name| &name.subject).collect();
        let is_theirs =
            |subject: &String| known.contains(subject) && self.owner(subject) == Some(destination);
        from.configs.retain(|(scope, _), _| !scope.as_ref().is_some_and(is_theirs));
        let own_configs = to.configs.iter().filter(|((scope, _), _)| scope.as_ref().is_some_and(is_theirs));
        from.configs.extend(own_configs.map(|(key, value)| (key.clone(), value.clone())));
        from.versions.retain(|name, stored| {
            let copy = to.versions.get(name).filter(|copy| copy.version.id == stored.version.id);
            let keeps_deletion = is_theirs(&name.subject)
                || stored.deleted && destination == Side::Here && !self.follows_deletion(&name.subject);
            if let Some(copy) = copy.filter(|_| keeps_deletion) {
                stored.deleted = copy.deleted;
            }
            // The versions that both have stay, as others may refer to them.
            copy.is_some() || !is_theirs(&name.subject)
        });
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
            ("b-value", 1, 2, true),
            ("c-value", 1, 5, false),
            ("money", 1, 3, true),
        ]);
        owners.protect(&mut source, &snapshot(&here), Side::Here);
        let expected = snapshot(&[here[0], ("b-value", 1, 2, true), ("c-value", 1, 5, false), here[3]]);
        assert_eq!(source.versions, expected.versions);
    }
}
