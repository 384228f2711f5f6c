//! Which topics subscriptions stand for.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use semel_metadata::{ClusterImage, access::Viewer};
use semel_model::{Millis, Timestamp};

use super::{Change, ConsumerGroup, Resolved, Seen, SeenTopic, pattern::TopicMatcher, turn::Turn};
use crate::{bounds::ASSIGNMENT_PAIRS_MAX, error::Error, ids::fingerprint};

/// Different expressions in a group: one heartbeat may have to compile them all.
const EXPRESSIONS_MAX: usize = 100;
/// A group with expressions looks at the cluster's topics this often at the most, since it must look at them all.
const RESOLVE_INTERVAL: Millis = Millis(1000);

/// Of the topics that the viewer may see: other tenants' names must not use up its work.
fn matcher<'a>(image: &'a ClusterImage, viewer: Option<&Viewer>) -> TopicMatcher<'a> {
    let names = image.topics().map(|topic| topic.name.as_str());
    TopicMatcher::new(names.filter(|name| viewer.is_none_or(|viewer| viewer.sees(image, name))).collect())
}

impl ConsumerGroup {
    /// Errors: `GROUP_MAX_SIZE_REACHED` if an assignment would hold up the shard.
    pub(super) fn check_size(&self) -> Result<(), Error> {
        let pairs = self.members.values().map(|member| {
            let resolved = member.regex.as_ref().and_then(|regex| self.regexes.get(regex));
            member.topics.len() + resolved.map_or(0, |resolved| resolved.topics.len())
        });
        if pairs.sum::<usize>() > ASSIGNMENT_PAIRS_MAX { Err(Error::GroupMaxSizeReached) } else { Ok(()) }
    }

    /// Whether the cluster may have changed under the group's subscriptions since they were last looked at.
    pub(super) fn is_outdated(&self, image: &ClusterImage, now: Timestamp) -> bool {
        let Some(index) = self.seen.index else { return true };
        // A wall clock that was set back must not lengthen the pause.
        let is_recent = (semel_model::Millis(0)..RESOLVE_INTERVAL).contains(&now.since(self.seen.at));
        index != image.index() && (self.regexes.is_empty() || !is_recent)
    }
}

impl Turn<'_> {
    /// Forgets expressions that no member subscribes to; gives the others.
    pub(super) fn drop_unused_regexes(&mut self) -> BTreeSet<Arc<str>> {
        let used: BTreeSet<Arc<str>> =
            self.group().members.values().filter_map(|member| member.regex.clone()).collect();
        let unused = self.group().regexes.keys().filter(|regex| !used.contains(*regex)).cloned();
        for regex in unused.collect::<Vec<_>>() {
            self.push(Change::Regex(regex, None));
        }
        used
    }

    /// Sees that every expression in use has its topics.
    ///
    /// Errors: `INVALID_REGULAR_EXPRESSION`, for one that is new.
    pub(super) fn resolve_regexes(&mut self) -> Result<(), Error> {
        // A new one gets the work that all others leave.
        let (old, new): (Vec<_>, Vec<_>) = self
            .drop_unused_regexes()
            .into_iter()
            .partition(|regex| self.group().regexes.contains_key(regex));
        let (has_new, mut visible, mut failure) = (!new.is_empty(), None, None);
        for regex in old.into_iter().chain(new) {
            let known = self.group().regexes.get(&regex);
            if !has_new && known.is_some_and(|known| known.version == self.image.index()) {
                continue;
            }
            if known.is_none() && self.group().regexes.len() >= EXPRESSIONS_MAX {
                let why = format!("the group has {EXPRESSIONS_MAX} other expressions, which is the limit");
                return Err(Error::InvalidRegularExpression(why));
            }
            let topics = match visible
                .get_or_insert_with(|| matcher(self.image, self.viewer.as_ref()))
                .resolve(&regex)
            {
                Ok(topics) => topics,
                // It was taken by an earlier version, or with fewer topics: the member that asks is not at fault.
                Err(error) if known.is_some() => {
                    failure.get_or_insert(error);
                    continue;
                }
                Err(error) => return Err(error),
            };
            // Written only if it says something new: what was looked at is soft state.
            if known.is_none_or(|known| known.topics != topics) {
                let resolved = Resolved { topics, version: self.image.index(), at: self.ctx.now };
                self.push(Change::Regex(regex, Some(Arc::new(resolved))));
            }
        }
        if let Some(error) = failure {
            tracing::warn!(group = %self.id, %error, "a pattern subscription keeps its current topics, but will not match new topics");
        }
        Ok(())
    }

    /// Looks at the subscribed topics as they are now; true if they are not what the group's epoch was raised for.
    pub(super) fn see_topics(&mut self) -> bool {
        let (group, topics) = (self.group(), self.subscribed_topics());
        // A group that was empty has a time in place of the hash, until a member subscribes to something.
        let is_still_idle = topics.is_empty()
            && group.epoch.emptied_at().is_some()
            && group.targets.values().all(|target| target.is_empty());
        let has_changed = !group.is_empty() && !is_still_idle && hash(&topics) != group.epoch.metadata_hash;
        let seen = Seen { index: Some(self.image.index()), at: self.ctx.now, topics };
        self.push(Change::Seen(Arc::new(seen)));
        has_changed
    }

    /// Updates the subscribed topics before a new epoch is recorded. Patterns remain due for their next resolution.
    pub(super) fn refresh_topics(&mut self) {
        let seen = Seen { topics: self.subscribed_topics(), ..*self.group().seen };
        self.push(Change::Seen(Arc::new(seen)));
    }

    fn subscribed_topics(&self) -> BTreeMap<Arc<str>, SeenTopic> {
        let group = self.group();
        let by_name = group.members.values().map(|member| &member.topics);
        let names = by_name.chain(group.regexes.values().map(|resolved| &resolved.topics));
        let mut distinct: Vec<&Arc<[Arc<str>]>> = names.collect();
        distinct.dedup();
        let mut topics = BTreeMap::new();
        for name in distinct.into_iter().flat_map(|names| names.iter()) {
            if let Some(topic) = self.image.topic_by_name(name) {
                let seen = SeenTopic { id: topic.id, partitions: topic.partition_count() };
                topics.entry(name.clone()).or_insert(seen);
            }
        }
        topics
    }

    /// Of the topics last seen.
    pub(super) fn metadata_hash(&self) -> i64 {
        hash(&self.group().seen.topics)
    }
}

/// Of ids and partition counts in the order of the names; 0 for none. Kept in the log: it must not change.
fn hash(topics: &BTreeMap<Arc<str>, SeenTopic>) -> i64 {
    if topics.is_empty() {
        return 0;
    }
    let bytes = topics
        .values()
        .flat_map(|topic| topic.id.to_bytes().into_iter().chain(topic.partitions.to_be_bytes()));
    fingerprint(bytes)
}

#[cfg(test)]
mod tests {
    use semel_metadata::{
        Configs, Record,
        config::{FileOwner, broker::STANDARD_AUTHORIZER},
        testing::{allow_read, topic_created},
    };
    use semel_model::{MetadataIndex, TopicId, TopicName};

    use super::*;

    /// Kafka reads expressions with RE2/J.
    #[test]
    fn expressions_mean_what_they_do_in_re2() {
        let mut image = ClusterImage::new();
        for (id, name) in (1..).zip(["a", "b", "a.b", "a-1", "axb"]) {
            let name = TopicName::new(name).unwrap();
            image.apply(MetadataIndex(1), &Record::TopicCreated { name, id: TopicId::from_bytes([id; 16]) });
        }
        for (expression, expected) in [
            (r"\Qa.b\E", Some("a.b")),
            (r"a\Q.b", Some("a.b")),
            (r"\141\x{2e}\x62", Some("a.b")),
            (r"a[\w-.]b", Some("a.b axb")),
            (r"a\W\d\b", Some("a-1")),
            (r"a\Bxb", Some("axb")),
            ("[a&&b]", Some("a b")),
            ("[[a]", Some("a")),
            ("[]a]", Some("a")),
            ("[^a-]", Some("b")),
            ("[[:alpha:]]{1,3}", Some("a axb b")),
            (r"\p{^Greek}", Some("a b")),
            ("a{,2}|{|b", Some("b")),
            (r"\<a", Some("")),
            ("[a--b]", None),
            ("[a", None),
            (r"(a)\1", None),
            ("a)(b", None),
            ("a\\", None),
        ] {
            let matched = matcher(&image, None).resolve(expression).ok().map(|names| names.join(" "));
            assert_eq!(matched.as_deref(), expected, "{expression}");
        }
    }

    #[test]
    fn an_expression_matches_only_what_its_member_may_describe() {
        let topic = |name, id| topic_created(name, TopicId::from_bytes([id; 16]));
        let settings = Configs::unit("authorizer.class.name".into(), STANDARD_AUTHORIZER.into());
        let acl = allow_read("User:alice", "*", "own");
        let mut image = ClusterImage::new();
        for record in [
            topic("own", 1),
            topic("other", 2),
            Record::FileSettings { owner: FileOwner::Controller, settings },
            Record::AclChange { acl, deleted: false },
        ] {
            image.apply(MetadataIndex(1), &record);
        }
        let matched = |viewer| matcher(&image, Some(&viewer)).resolve("o.*").unwrap().join(" ");
        assert_eq!(matched(Viewer::User { name: "alice".into(), host: None }), "own");
        assert_eq!(matched(Viewer::Node), "other own");
    }
}
