//! Every route; `assets/api.d.ts` has their parameters and responses.

use std::sync::Arc;

use axum::{
    Router,
    extract::DefaultBodyLimit,
    middleware,
    routing::{get, post},
};

use crate::{
    api::{
        auto_reassign, brokers, cluster, dead_letters, groups, mirrors, queues, reset, security, storage,
        topic_changes, topics, traffic, transactions,
    },
    assets, auth, guard,
    records::{browse, export, follow, produce, search},
    schemas::{changes, subjects},
    state::Shared,
};

/// Enough for a record of 1 MiB in base64.
const BODY_BYTES_MAX: usize = 2 << 20;
/// The only body that a caller without a session may send.
const LOGIN_BYTES_MAX: usize = 16 << 10;

pub(crate) fn router(shared: &Arc<Shared>) -> Router {
    Router::new()
        .route("/api/session", get(auth::session))
        .route("/api/login", post(auth::login).layer(DefaultBodyLimit::max(LOGIN_BYTES_MAX)))
        .route("/api/logout", post(auth::logout))
        .route("/auth/login", get(auth::begin))
        .route(auth::CALLBACK_PATH, get(auth::callback))
        .route("/api/cluster", get(cluster::describe))
        .route("/api/auto-reassign", get(auto_reassign::describe))
        .route("/api/auto-reassign/pause", post(auto_reassign::pause))
        .route("/api/broker/disks", get(brokers::disks))
        .route("/api/broker/settings", get(brokers::settings))
        .route("/api/health", get(cluster::health))
        .route("/api/shards", get(cluster::shards))
        .route("/api/explain", get(cluster::explain))
        .route("/api/traffic", get(traffic::points))
        .route("/api/topics", get(topics::list))
        .route("/api/topic", get(topics::describe))
        .route("/api/topic/settings", get(topics::settings).post(topic_changes::settings))
        .route("/api/topic/groups", get(groups::of_topic))
        .route("/api/topic/create", post(topic_changes::create))
        .route("/api/topic/partitions", post(topic_changes::partitions))
        .route("/api/topic/delete", post(topic_changes::delete))
        .route("/api/topic/restore", post(topic_changes::restore))
        .route("/api/deleted-topics", get(topics::deleted))
        .route("/api/records", get(browse::page))
        .route("/api/record", get(browse::one))
        .route("/api/records/search", get(search::start))
        .route("/api/records/follow", get(follow::start))
        .route("/api/records/export", get(export::start))
        .route("/api/records/produce", post(produce::one))
        .route("/api/subjects", get(subjects::list))
        .route("/api/subject", get(subjects::describe))
        .route("/api/subject/version", get(subjects::version))
        .route("/api/subject/compare", get(subjects::compare))
        .route("/api/subject/check", post(changes::check))
        .route("/api/subject/register", post(changes::register))
        .route("/api/schema", get(subjects::by_id))
        .route("/api/topic/schemas", get(subjects::of_topic))
        .route("/api/transactions", get(transactions::list))
        .route("/api/transaction", get(transactions::describe))
        .route("/api/transaction/abort", post(transactions::abort))
        .route("/api/groups", get(groups::list))
        .route("/api/group", get(groups::describe))
        .route("/api/group/reset", post(reset::offsets))
        .route("/api/group/delete", post(groups::delete))
        .route("/api/queues", get(queues::list))
        .route("/api/queue", get(queues::describe))
        .route("/api/queue/jobs", get(queues::jobs))
        .route("/api/queue/job", get(queues::job))
        .route("/api/queue/redrive", post(queues::redrive))
        .route("/api/queue/discard", post(queues::discard))
        .route("/api/dead-letter-topics", get(dead_letters::topics))
        .route("/api/dead-letters", get(dead_letters::list))
        .route("/api/dead-letters/replay", post(dead_letters::replay))
        .route("/api/mirrors", get(mirrors::list))
        .route("/api/mirror", get(mirrors::describe))
        .route("/api/mirror/plan", get(mirrors::plan))
        .route("/api/storage", get(storage::describe))
        .route("/api/storage/topics", get(storage::topics))
        .route("/api/users", get(security::users))
        .route("/api/user/set", post(security::set_user))
        .route("/api/user/delete", post(security::delete_user))
        .route("/api/acls", get(security::acls))
        .route("/api/acl/create", post(security::create_acl))
        .route("/api/acl/delete", post(security::delete_acl))
        .route("/api/quotas", get(security::quotas))
        .route("/api/quota/set", post(security::set_quota))
        .fallback(assets::serve)
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .layer(middleware::from_fn_with_state(Arc::clone(shared), guard::check))
        // For probes, which may name any host.
        .route("/livez", get(|| async { "ok\n" }))
        .with_state(Arc::clone(shared))
}
