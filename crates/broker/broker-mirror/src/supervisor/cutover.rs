//! The supervisor as the shell of [`semel_mirror::cutover`].

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use prost::Message as _;
use semel_broker_ops::Failure;
use semel_metadata::{
    ClusterImage,
    mirror::{Mirror, MirrorChange},
};
use semel_mirror::{
    Now, Report,
    catalog::{
        groups::{CopyMode, Ends, Groups, GroupsCopied},
        warning,
    },
    cutover::{self, Basis, CallResult, Error, Outcome, Request, Shell},
    proof::{Observation, SourceEnd},
};
use semel_model::{MetadataIndex, Offset, TopicPartition};
use semel_proto::mirror_v1::{CutoverRequest, CutoverResponse, Evidence};

use super::{evidence, state::Supervisor};
use crate::{
    catalog::{self, Coordinators, Side},
    kafka_client::Position,
    node::invalid,
    reports::Reports,
};

impl Supervisor {
    pub(super) async fn cut_over(
        &mut self,
        request: &CutoverRequest,
        is_abandoned: &(dyn Fn() -> bool + Sync),
    ) -> Result<CutoverResponse, Failure> {
        let &CutoverRequest { rollback, dry_run, force, quiet_ms, .. } = request;
        let quiet = quiet_ms.map(|ms| Duration::from_millis(ms.into()));
        let (mirror, request) = (self.node.mirror(&self.name)?, Request { rollback, dry_run, force, quiet });
        let evidence = match cutover::attempt(self, &mirror, request, is_abandoned).await {
            Ok(Outcome::Moved(evidence)) => Evidence { dry_run, ..decode(&evidence) },
            Ok(Outcome::AlreadyMoved) => {
                let mut evidence = decode(&mirror.evidence);
                evidence.warnings.extend(mirror.alarm.clone());
                evidence
            }
            Err(Error::Refused(why)) => return Err(invalid(why)),
            // The mirror may have been deleted meanwhile.
            Err(Error::Waiting(waiting_for)) => {
                return self.node.mirror(&self.name).map(|_| CutoverResponse { waiting_for, evidence: None });
            }
        };
        Ok(CutoverResponse { waiting_for: Vec::new(), evidence: Some(evidence) })
    }
}

impl Shell for Supervisor {
    fn name(&self) -> &str {
        &self.name
    }

    fn image(&self) -> Arc<ClusterImage> {
        self.node.image()
    }

    fn now(&self) -> Now {
        self.node.now()
    }

    async fn sleep(&self, span: Duration) {
        tokio::time::sleep(span).await;
    }

    async fn change(&self, revision: MetadataIndex, change: MirrorChange) -> CallResult<MetadataIndex> {
        Ok(MetadataIndex(self.node.change(&self.name, revision, change).await?.metadata_index))
    }

    async fn reports(&self, image: &ClusterImage) -> BTreeMap<TopicPartition, Report> {
        self.reports_of(image, &self.name).await
    }

    async fn reports_of(&self, image: &ClusterImage, mirror: &str) -> BTreeMap<TopicPartition, Report> {
        Reports::gather(&self.node, image, mirror).await.partitions
    }

    async fn source_ends(&self, image: &ClusterImage) -> CallResult<BTreeMap<TopicPartition, SourceEnd>> {
        Ok(self.list_ends(image, &self.mirrored_metadata(image).await?).await)
    }

    async fn source_starts(&self, image: &ClusterImage) -> CallResult<BTreeMap<TopicPartition, Offset>> {
        let (ids, targets) = self.targets(image, &self.mirrored_metadata(image).await?);
        let starts = self.source.list_offsets(&targets, Position::Earliest).await;
        Ok(ids.into_iter().zip(starts).filter_map(|((id, _), start)| Some((id, start.ok()?))).collect())
    }

    async fn open_transactions(&self, side: Side) -> CallResult<Vec<String>> {
        catalog::open_transactions(&self.node, &self.source, side, &self.name).await
    }

    async fn groups(&self, side: Side, mirror: &Mirror) -> CallResult<Groups> {
        self.coordinators(side).read_groups(&self.name, mirror).await
    }

    async fn copy_groups(
        &mut self,
        to: Side,
        groups: &Groups,
        ends: &Ends,
        mode: CopyMode,
    ) -> CallResult<GroupsCopied> {
        let destination = Coordinators { node: &self.node, cluster: &self.source, side: to };
        let copied = self.groups.copy(destination, groups, ends, mode).await?;
        if copied.blocked.is_empty() {
            self.status.lock().copied.groups = copied.in_sync as i32;
        }
        Ok(copied)
    }

    async fn turn(&self) -> Box<dyn Send> {
        Box::new(self.turns.clone().write_owned().await)
    }

    async fn hand_over(&mut self, to: Side, groups: &Groups) -> CallResult<()> {
        self.coordinators(to).hand_over(groups).await
    }

    async fn copy_acls_and_schemas(&mut self, mirror: &Mirror) -> CallResult<()> {
        self.sync_acls(mirror).await?;
        if !mirror.phase.precedes_cutover() {
            // Only for a warning, which must not keep the topics here.
            self.only_allowed_here =
                catalog::locked_out(&self.node, &self.source, &self.name, mirror).await.unwrap_or_default();
        }
        self.sync_schemas(mirror, true).await
    }

    async fn copy_topics(&mut self, mirror: &Mirror) -> CallResult<Vec<String>> {
        self.sync_topics(mirror).await
    }

    async fn raise_fence(&self, is_dry_run: bool) -> CallResult<Vec<String>> {
        Self::raise_fence(self, is_dry_run).await
    }

    async fn settle_fence(&self) -> CallResult<()> {
        Self::settle_fence(self).await
    }

    fn evidence(
        &self,
        mirror: &Mirror,
        image: &ClusterImage,
        observed: &Observation,
        basis: Basis,
    ) -> Vec<u8> {
        let (now, copied) = (self.node.clock.now(), Some(self.status.lock().copied));
        let mut evidence = Evidence { time_ms: now.0, copied, ..evidence::of(image, &self.name, observed) };
        match basis {
            Basis::Proven { quiet, warnings, active_groups, fenced } => {
                for topic in &mut evidence.topics {
                    topic.source_fenced = fenced.binary_search(&topic.name).is_ok();
                }
                let unmirrored = catalog::unmirrored_topics(&self.node, mirror);
                evidence.quiet_ms = quiet.as_millis() as u32;
                evidence.warnings.extend(warnings);
                let text =
                    "Applications will not find these schemas after the move, unless you register them again";
                evidence.warnings.extend(warning(text, self.schemas.missed()));
                let text =
                    "These principals have rights on the topics here that they do not have at the source";
                evidence.warnings.extend(warning(text, &self.only_allowed_here));
                evidence.warnings.extend(evidence::left_behind(
                    &active_groups,
                    &unmirrored,
                    evidence.rollback,
                ));
            }
            Basis::Forced => {
                let failing = mirror.trouble.iter().map(|why| format!("The mirror was failing: {why}"));
                evidence.forced = true;
                evidence.warnings.extend(evidence::may_be_missing(image, &self.name, observed, now));
                evidence.warnings.extend(failing);
            }
        }
        evidence.encode_to_vec()
    }

    fn ends_in(&self, evidence: &[u8]) -> Ends {
        let mut ends = Ends::new();
        for topic in decode(evidence).topics {
            for (index, (source, here)) in (0..).zip(topic.source_end_offsets.iter().zip(&topic.end_offsets))
            {
                ends.insert((topic.name.clone(), index), Offset(*source.max(here)));
            }
        }
        ends
    }
}

fn decode(evidence: &[u8]) -> Evidence {
    Evidence::decode(evidence).unwrap_or_default()
}
