//! `MirrorService` and `WaveService`, and the brokers' own service behind them.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use semel_broker_grpc::{Gate, context, service};
use semel_broker_ops::{Failure, RequestContext};
use semel_kafka_wire::ErrorCode;
use semel_metadata::{
    acl::Operation,
    mirror::{ChangeMirror, MirrorChange, MirrorSpec, Phase},
};
use semel_mirror::catalog::groups::CopyMode;
use semel_model::MetadataIndex;
use semel_node::transport::grpc::Server;
use semel_proto::{
    internal::v1::{
        self as internal,
        mirror_peer_service_server::{MirrorPeerService, MirrorPeerServiceServer},
    },
    mirror_v1::{
        self as pb,
        finding::Severity,
        mirror_service_server::{MirrorService, MirrorServiceServer},
    },
    waves_v1::{
        self as waves,
        wave_service_server::{WaveService, WaveServiceServer},
    },
};
use semel_runtime::{audit, budget::Budget};
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use crate::{
    catalog::{self, Coordinators, Doomed, Side},
    kafka_client::Cluster,
    mirrors::Mirrors,
    node::{Node, invalid},
    reports, schemas, status,
};

const CHECK_WITHIN: Duration = Duration::from_secs(50);
/// How long a creation waits for the topics, so that its caller finds them.
const TOPICS_WITHIN: Duration = Duration::from_secs(8);

/// The gRPC services of mirrors. All clones are one.
#[derive(Clone)]
pub struct MirrorApi {
    /// Open while the broker serves.
    pub gate: Arc<Gate<Mirrors>>,
    /// Each asks every broker.
    descriptions: Budget,
    /// Each reads the whole catalog of a source.
    plans: Budget,
}

impl Default for MirrorApi {
    fn default() -> Self {
        Self {
            gate: Arc::default(),
            descriptions: Budget::new("mirror_descriptions", 4),
            plans: Budget::new("mirror_plans", 2),
        }
    }
}

/// A caller that may change mirrors.
struct Operator {
    node: Arc<Node>,
    context: RequestContext,
}

impl Operator {
    async fn change(
        &self,
        name: &str,
        revision: Option<MetadataIndex>,
        change: MirrorChange,
    ) -> Result<(), Failure> {
        let what = format!("mirror {name:?}: {change:?}");
        self.node
            .ops
            .admin
            .change_mirror(&self.context, ChangeMirror { name: name.to_owned(), revision, change })
            .await?;
        audit::change(&self.context, "change_mirror", format_args!("{what}"));
        Ok(())
    }

    async fn check(
        &self,
        name: Option<&str>,
        spec: &MirrorSpec,
        cluster_id: Option<&str>,
    ) -> Result<pb::CheckSourceResponse, Failure> {
        catalog::validate(spec).map_err(invalid)?;
        let source = Cluster::new(self.node.endpoint(spec, cluster_id));
        let check = async {
            let mut check = catalog::check(&self.node, &source, name, spec).await?;
            let metadata = source.metadata(None).await.map_err(|error| error.to_string())?;
            check.findings.extend(schemas::check(&self.node, &source, spec, &metadata).await);
            check.findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
            Ok::<_, String>(check)
        };
        let checked = timeout(CHECK_WITHIN, Box::pin(check)).await;
        checked.map_err(|_| invalid("the source did not answer in time"))?.map_err(invalid)
    }

    /// Does what has to precede a deletion. Returns its effects on groups and other mirrors.
    async fn prepare_deletion(
        &self,
        request: &pb::DeleteMirrorRequest,
        mode: CopyMode,
    ) -> Result<Vec<String>, Failure> {
        let (name, mirror) = (&request.name, &self.node.mirror(&request.name)?);
        let mut effects = Vec::new();
        if request.delete_topics {
            effects = catalog::keep_positions(&self.node, (name, mirror), Doomed::Mirror, mode)
                .await
                .map_err(invalid)?;
        }
        if mode == CopyMode::DryRun {
            let cluster = &Cluster::new(self.node.endpoint(&mirror.spec, Some(&mirror.source_cluster_id)));
            let source = Coordinators { node: &self.node, cluster, side: Side::Source };
            let others = Box::pin(source.side_effects(name, mirror, request.delete_topics)).await;
            effects.extend(
                others.unwrap_or_else(|why| vec![format!("affect groups that could not be read: {why}")]),
            );
        }
        Ok(effects)
    }

    async fn alter(&self, request: pb::AlterMirrorRequest) -> Result<(), Failure> {
        let (name, mirror) = (&request.name, self.node.mirror(&request.name)?);
        let before = mirror.spec.clone();
        let selects = request.topics.is_some() || request.skip_acls.is_some();
        if selects && !mirror.phase.precedes_cutover() {
            return Err(invalid(format!(
                "mirror {name} has been cut over, so its topics and ACLs are fixed"
            )));
        }
        let spec = MirrorSpec {
            bootstrap_servers: Some(request.bootstrap_servers)
                .filter(|given| !given.is_empty())
                .unwrap_or(before.bootstrap_servers),
            credentials: request.credentials.unwrap_or(before.credentials),
            topics: request.topics.unwrap_or(before.topics),
            groups: request.groups.unwrap_or(before.groups),
            bytes_per_second: request.bytes_per_second.unwrap_or(before.bytes_per_second),
            replication_factor: before.replication_factor,
            skip_acls: request.skip_acls.unwrap_or(before.skip_acls),
            schema_registry_url: request.schema_registry_url.unwrap_or(before.schema_registry_url),
            paused: request.paused.unwrap_or(before.paused),
        };
        catalog::validate(&spec).map_err(invalid)?;
        let cluster_id = Some(&*mirror.source_cluster_id);
        let endpoint = self.node.endpoint(&spec, cluster_id);
        if spec.topics != mirror.spec.topics {
            blocker(&self.check(Some(name), &spec, cluster_id).await?)
                .map_or(Ok(()), |finding| Err(invalid(&finding.message)))?;
        } else if endpoint != self.node.endpoint(&mirror.spec, cluster_id) {
            Cluster::new(endpoint).metadata(Some(&[])).await.map_err(|error| invalid(error.to_string()))?;
        }
        if spec != mirror.spec {
            self.change(name, Some(mirror.revision), MirrorChange::Update(spec)).await?;
        }
        if request.paused == Some(false) {
            self.change(name, None, MirrorChange::Retry).await?;
        }
        if request.copy_back {
            self.change(name, None, MirrorChange::Enter(Phase::CopyingBack)).await?;
        }
        Ok(())
    }
}

fn blocker(check: &pb::CheckSourceResponse) -> Option<&pb::Finding> {
    check.findings.iter().find(|finding| finding.severity() == Severity::Blocker)
}

fn unavailable(why: &str) -> Failure {
    Failure::new(ErrorCode::BrokerNotAvailable, why)
}

impl MirrorApi {
    /// Adds the services to a server.
    #[must_use]
    pub fn add_to(&self, server: Server) -> Server {
        server
            .add_service(MirrorServiceServer::new(self.clone()))
            .add_service(WaveServiceServer::new(self.clone()))
            .add_service(MirrorPeerServiceServer::new(self.clone()))
    }

    /// The caller's last change may have gone through another broker, so this one catches up first.
    async fn operator<T>(&self, request: Request<T>) -> Result<(Operator, T), Failure> {
        let (node, context) = (self.gate.get()?.node.clone(), context(&request));
        node.ops.admin.check_may_alter_mirrors(&context)?;
        if !node.membership.reach_read_index().await {
            return Err(unavailable("this broker has no contact with the controller"));
        }
        Ok((Operator { node, context }, request.into_inner()))
    }

    async fn at(&self, index: u64) -> Result<Arc<Mirrors>, Failure> {
        let mirrors = self.gate.get()?;
        mirrors.node.membership.metadata.wait_for(MetadataIndex(index), reports::WITHIN).await;
        if mirrors.node.image().index().0 < index {
            Err(unavailable("this broker's metadata is behind"))
        } else {
            Ok(mirrors)
        }
    }
}

service!(
    impl MirrorService for MirrorApi {
        async fn check_source(&self, request: Request<pb::CheckSourceRequest>) -> Result<Response<pb::CheckSourceResponse>, Status> {
            let (operator, request) = self.operator(request).await?;
            Ok(Response::new(operator.check(None, &request.spec.unwrap_or_default().into(), None).await?))
        }

        async fn create_mirror(&self, request: Request<pb::CreateMirrorRequest>) -> Result<Response<pb::CreateMirrorResponse>, Status> {
            let (operator, pb::CreateMirrorRequest { name, spec }) = self.operator(request).await?;
            let (node, spec) = (&operator.node, MirrorSpec::from(spec.unwrap_or_default()));
            let check = operator.check(Some(&name), &spec, None).await?;
            let (created, is_paused) = (blocker(&check).is_none(), spec.paused);
            if created {
                operator.change(&name, None, MirrorChange::Create(spec, check.source_cluster_id.clone())).await?;
                let has_topics = |_: &MetadataIndex| is_paused || node.image().topics_of_mirror(&name).count() >= check.topics.len();
                drop(timeout(TOPICS_WITHIN, node.membership.metadata.follow().wait_for(has_topics)).await);
            }
            Ok(Response::new(pb::CreateMirrorResponse { check: Some(check), created }))
        }

        async fn alter_mirror(&self, request: Request<pb::AlterMirrorRequest>) -> Result<Response<pb::AlterMirrorResponse>, Status> {
            let (operator, request) = self.operator(request).await?;
            operator.alter(request).await?;
            Ok(Response::new(pb::AlterMirrorResponse {}))
        }

        async fn describe_mirrors(&self, request: Request<pb::DescribeMirrorsRequest>) -> Result<Response<pb::DescribeMirrorsResponse>, Status> {
            let (node, context, request) = (self.gate.get()?.node.clone(), context(&request), request.into_inner());
            node.ops.access.require_on_cluster(&context, Operation::Describe)?;
            let _permit = self.descriptions.of(&context).acquire(1).await;
            if !request.name.is_empty() && node.mirror(&request.name).is_err() {
                node.membership.reach_read_index().await;
                node.mirror(&request.name)?;
            }
            let (image, mut described) = (node.image(), Vec::new());
            for (name, mirror) in image.mirrors().filter(|(name, _)| request.name.is_empty() || ***name == request.name) {
                described.push(status::describe(&node, &image, (name, mirror), request.with_partitions));
            }
            Ok(Response::new(pb::DescribeMirrorsResponse { mirrors: join_all(described).await }))
        }

        async fn cutover(&self, request: Request<pb::CutoverRequest>) -> Result<Response<pb::CutoverResponse>, Status> {
            let (Operator { node, context }, request) = self.operator(request).await?;
            let (phase, image) = (node.mirror(&request.name)?.phase, node.image());
            let (supervisor, closed, mut applied) = (image.mirror_supervisor(), self.gate.closed(), node.membership.metadata.follow());
            let mut peer = supervisor.and_then(|id| node.peer(id)).ok_or_else(|| unavailable("no broker supervises the mirror"))?;
            let call = internal::RunCutoverRequest { request: Some(request.clone()), metadata_index: image.index().0 };
            let replaced = async { drop(applied.wait_for(|_| node.image().mirror_supervisor() != supervisor).await) };
            let response = tokio::select! {
                response = peer.run_cutover(call) => response.map_err(|status| Failure::from(semel_proto::v1::Error::from_status(&status))),
                _ = closed.run_until_cancelled(replaced) => Err(unavailable("another broker is taking the mirror over")),
            };
            let response = response.map_err(|failure| match failure.code {
                ErrorCode::InvalidRequest | ErrorCode::ResourceNotFound => failure,
                _ => unavailable(&failure.message),
            });
            let response = response?.into_inner().response.unwrap_or_default();
            let is_new = if request.rollback { phase != Phase::RolledBack } else { phase.precedes_cutover() };
            if response.evidence.is_some() && is_new && !request.dry_run {
                audit::change(&context, "change_mirror", format_args!("{request:?}"));
                node.membership.reach_read_index().await;
            }
            Ok(Response::new(response))
        }

        async fn delete_mirror(&self, request: Request<pb::DeleteMirrorRequest>) -> Result<Response<pb::DeleteMirrorResponse>, Status> {
            let (operator, request) = self.operator(request).await?;
            operator.prepare_deletion(&request, CopyMode::Follow).await?;
            let window = request.delete_topics.then(|| operator.node.ops.admin.restore_window()).transpose()?;
            operator.change(&request.name, None, MirrorChange::Delete(window)).await?;
            Ok(Response::new(pb::DeleteMirrorResponse {}))
        }
    }
);

service!(
    impl WaveService for MirrorApi {
        async fn plan_move(&self, request: Request<waves::PlanMoveRequest>) -> Result<Response<waves::PlanMoveResponse>, Status> {
            let (node, context, name) = (self.gate.get()?.node.clone(), context(&request), request.get_ref().name.clone());
            let endpoint = if name.is_empty() {
                let spec = self.operator(request).await?.1.spec.unwrap_or_default();
                let spec = MirrorSpec { topics: ".*".to_owned(), ..spec.into() };
                catalog::validate(&spec).map_err(invalid)?;
                node.endpoint(&spec, None)
            } else {
                node.ops.access.require_on_cluster(&context, Operation::Describe)?;
                let mirror = node.mirror(&name)?;
                node.endpoint(&mirror.spec, Some(&mirror.source_cluster_id))
            };
            let _permit = self.plans.of(&context).acquire(1).await;
            let plan = timeout(CHECK_WITHIN, Box::pin(catalog::plan(&node, &Cluster::new(endpoint)))).await;
            Ok(Response::new(plan.map_err(|_| invalid("the source did not answer in time"))?.map_err(invalid)?))
        }

        async fn check_deletion(&self, request: Request<waves::CheckDeletionRequest>) -> Result<Response<waves::CheckDeletionResponse>, Status> {
            let (operator, request) = self.operator(request).await?;
            let effects = operator.prepare_deletion(&request.deletion.unwrap_or_default(), CopyMode::DryRun).await?;
            Ok(Response::new(waves::CheckDeletionResponse { effects }))
        }
    }
);

service!(
    impl MirrorPeerService for MirrorApi {
        async fn report_mirror(&self, request: Request<internal::ReportMirrorRequest>) -> Result<Response<internal::ReportMirrorResponse>, Status> {
            let internal::ReportMirrorRequest { name, metadata_index } = request.into_inner();
            let mirrors = self.at(metadata_index).await?;
            let partitions = mirrors.worker(&name).map(|worker| semel_env::blocking(|| worker.reports())).unwrap_or_default();
            let status = mirrors.supervisor(&name).map(|supervisor| supervisor.status.lock().clone());
            Ok(Response::new(internal::ReportMirrorResponse {
                partitions: partitions.into_iter().map(reports::encode).collect(),
                copied: status.as_ref().map(|status| status.copied),
                problems: status.map(|status| status.all_problems(&mirrors.node.image(), &name)).unwrap_or_default(),
            }))
        }

        async fn run_cutover(&self, request: Request<internal::RunCutoverRequest>) -> Result<Response<internal::RunCutoverResponse>, Status> {
            let internal::RunCutoverRequest { request, metadata_index } = request.into_inner();
            let (request, replaced) = (request.unwrap_or_default(), || unavailable("another broker is taking the mirror over"));
            let supervisor = self.at(metadata_index).await?.supervisor(&request.name).ok_or_else(replaced)?;
            let response = supervisor.cut_over(request).await.ok_or_else(replaced)??;
            Ok(Response::new(internal::RunCutoverResponse { response: Some(response) }))
        }
    }
);
