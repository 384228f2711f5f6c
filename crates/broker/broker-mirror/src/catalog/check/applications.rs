//! The groups and transactional producers that use the selected topics.

use semel_broker_ops::GroupProtocol;
use semel_kafka_wire::ErrorCode;
use semel_mirror::catalog::{
    findings::{
        Findings,
        Severity::{Note, Warning},
    },
    selection::hint,
};

use super::Check;
use crate::catalog::{hanging_transactions, together};

impl Check<'_> {
    pub(super) async fn groups(&self) -> Result<Findings, String> {
        let listed = self.source().list_groups().await?;
        let all = Vec::from_iter(listed.iter().map(|(id, group)| (id.as_str(), group.is_share)));
        let (fetched, mut found) = (self.source().fetch_offsets(&all, false).await?, Findings::default());
        if !self.selection.has_groups_under("") && !listed.keys().any(|id| self.selection.has_group(id)) {
            found.add(
                Warning,
                "no_groups",
                &format!("the group pattern matches no group at the source{}", hint(&self.spec.groups)),
            );
        }
        let readers = fetched.iter().filter(|(id, _)| self.selection.has_group(id) && !listed[*id].is_share);
        let probes = readers.filter_map(|(id, result)| {
            let group = result.as_ref().ok()?;
            let (topic, _) = group.offsets.keys().find(|(topic, _)| self.topics.contains(topic.as_str()))?;
            Some(async move { (!self.source().may_commit(group.route, id, topic).await).then_some(id) })
        });
        let denied =
            together(self.source().requests_max(), Vec::from_iter(probes)).await.into_iter().flatten();
        found.about(
            Note,
            "rollback_rights",
            "for a rollback, the mirror's user will need READ on these groups",
            denied,
        );
        for (id, result) in &fetched {
            let mut add = |severity, kind, text: &str| found.about(severity, kind, text, [id]);
            let topics =
                result.iter().flat_map(|group| group.offsets.keys()).map(|(topic, _)| topic.as_str());
            let (moves, stays) = self.uses(topics);
            match (result, self.selection.has_group(id)) {
                (Err(ErrorCode::GroupAuthorizationFailed), true) => {
                    add(
                        Warning,
                        "groups_hidden",
                        "the mirror's user lacks DESCRIBE on these groups, so their offsets are not copied",
                    );
                }
                (Err(code), true) => {
                    add(Note, "not_checked", &format!("these groups were not checked ({code})"))
                }
                _ if !moves => {}
                (_, false) => add(
                    Note,
                    "groups_not_selected",
                    "these groups read mirrored topics, and do not match the group pattern",
                ),
                (_, true) => {
                    if stays {
                        add(
                            Warning,
                            "group_spans_clusters",
                            "these groups also read topics that are not in this mirror",
                        );
                    }
                    let group = &listed[id];
                    if !self.speaks(&group.group_type) {
                        add(
                            Warning,
                            "group_type",
                            &format!(
                                "the {} protocol of these groups is not enabled in this cluster",
                                group.group_type
                            ),
                        );
                    }
                    if group.is_share {
                        add(
                            Note,
                            "share_groups",
                            "only start offsets are copied, so acknowledged records above them are delivered again to these share groups",
                        );
                    }
                }
            }
        }
        Ok(found)
    }

    /// A coordinator knows a producer's topics only while it has a transaction open.
    pub(super) async fn transactions(&self) -> Result<Findings, String> {
        let (open, mut found) = (self.source().open_transactions().await?, Findings::default());
        let split = open
            .iter()
            .filter(|one| self.uses(one.topics.iter().map(|data| data.topic.as_str())) == (true, true));
        let text = "a transaction cannot span two clusters, and these transactional ids also write to topics that are not mirrored";
        found.about(Warning, "transaction_spans_clusters", text, split.map(|one| &one.transactional_id));
        Ok(found)
    }

    pub(super) async fn hanging(&self) -> Result<Findings, String> {
        let targets = Vec::from_iter(
            self.topics.iter().flat_map(|&name| self.metadata.topics[name].partitions.clone()),
        );
        let mut found = Findings::default();
        if let Some(text) = hanging_transactions(self.source(), &targets).await? {
            found.add(Warning, "hanging_transaction", &text);
        }
        Ok(found)
    }

    /// Whether any of the topics would move, and whether any would stay behind.
    fn uses<'t>(&self, topics: impl Iterator<Item = &'t str>) -> (bool, bool) {
        let topics =
            topics.filter(|&name| self.metadata.topics.get(name).is_some_and(|topic| !topic.is_internal));
        topics
            .map(|name| self.topics.contains(name))
            .fold((false, false), |(moves, stays), is_copied| (moves || is_copied, stays || !is_copied))
    }

    fn speaks(&self, group_type: &str) -> bool {
        self.node.ops.coordinators.speaks(match group_type {
            "consumer" => GroupProtocol::Consumer,
            "streams" => GroupProtocol::Streams,
            "share" => GroupProtocol::Share,
            other => return matches!(other, "" | "classic"),
        })
    }
}
