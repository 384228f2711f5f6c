//! The broker settings of Kafka 4.4 that Semel knows and does not act on.

use std::{collections::BTreeMap, sync::LazyLock};

use super::{Change, Kind, Setting, Support, setting::plain};

/// Settings that do not act for the same reason. Each is `name`, or `name=value` with the one value that Semel behaves by.
struct Family {
    support: Support,
    doc: &'static str,
    names: &'static str,
}

/// All of them, by name.
pub(super) static KAFKA_ONLY: LazyLock<BTreeMap<&'static str, Setting>> = LazyLock::new(|| {
    let mut all = BTreeMap::new();
    for family in FAMILIES {
        for entry in family.names.split_whitespace() {
            let (name, default) = entry.split_once('=').unwrap_or((entry, ""));
            let mut setting = plain(name, default).finish(Kind::String, family.doc);
            setting.support = family.support;
            setting.def.change =
                if family.support == Support::NoEffect { Change::Dynamic } else { Change::DefaultOnly };
            all.insert(name, setting);
        }
    }
    all
});

const FAMILIES: &[Family] = &[
    Family {
        support: Support::Critical,
        doc: "Not supported by Semel: it runs no Java classes, so the checks of this class would not be enforced.",
        names: "\
            alter.config.policy.class.name config.providers create.topic.policy.class.name \
            principal.builder.class=org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder \
            sasl.server.callback.handler.class security.providers ssl.engine.factory.class",
    },
    Family {
        support: Support::Critical,
        doc: "Not supported by Semel: TLS is set up by PEM files in tls.dir, and would be off without them.",
        names: "\
            security.inter.broker.protocol=PLAINTEXT ssl.keystore.certificate.chain ssl.keystore.key ssl.keystore.location \
            ssl.truststore.certificates ssl.truststore.location",
    },
    Family {
        support: Support::Critical,
        doc: "Not supported by Semel: TLS 1.2 and 1.3 with forward secrecy are always offered.",
        names: "ssl.cipher.suites ssl.enabled.protocols=TLSv1.2,TLSv1.3",
    },
    Family {
        support: Support::Critical,
        doc: "Not supported by Semel: users are created with `semel user`.",
        names: "sasl.jaas.config",
    },
    Family {
        support: Support::Critical,
        doc: "Not supported by Semel: compacted topics are always compacted.",
        names: "log.cleaner.enable=true",
    },
    Family {
        support: Support::NoEffect,
        doc: "Has no effect in Semel: its tiered storage is built in, and has no plug-ins or thread pools.",
        names: "\
            follower.fetch.last.tiered.offset.enable remote.log.index.file.cache.total.size.bytes remote.log.index.file.cache.ttl.ms \
            remote.log.manager.copier.thread.pool.size remote.log.manager.copy.quota.window.num \
            remote.log.manager.copy.quota.window.size.seconds remote.log.manager.expiration.thread.pool.size \
            remote.log.manager.fetch.quota.window.num remote.log.manager.fetch.quota.window.size.seconds \
            remote.log.manager.follower.thread.pool.size remote.log.manager.task.retry.backoff.max.ms \
            remote.log.manager.task.retry.backoff.ms remote.log.manager.task.retry.jitter remote.log.manager.thread.pool.size \
            remote.log.metadata.custom.metadata.max.bytes remote.log.metadata.manager.class.name \
            remote.log.metadata.manager.class.path remote.log.metadata.manager.impl.prefix remote.log.metadata.manager.listener.name \
            remote.log.reader.max.pending.tasks remote.log.reader.threads remote.log.storage.manager.class.name \
            remote.log.storage.manager.class.path remote.log.storage.manager.impl.prefix",
    },
    Family {
        support: Support::NoEffect,
        doc: "Has no effect in Semel: it has no Kerberos tickets to renew.",
        names: "sasl.kerberos.min.time.before.relogin sasl.kerberos.ticket.renew.jitter sasl.kerberos.ticket.renew.window.factor",
    },
    Family {
        support: Support::Unsupported,
        doc: "Not supported by Semel: it has no Kerberos and no delegation tokens, and only verifies the tokens of OAUTHBEARER, always with issuer and audience.",
        names: "\
            delegation.token.expiry.check.interval.ms=3600000 \
            delegation.token.expiry.time.ms=86400000 delegation.token.max.lifetime.ms=604800000 delegation.token.secret.key \
            sasl.client.callback.handler.class sasl.kerberos.kinit.cmd=/usr/bin/kinit \
            sasl.kerberos.principal.to.local.rules=DEFAULT sasl.kerberos.service.name \
            sasl.login.callback.handler.class sasl.login.class \
            sasl.login.connect.timeout.ms sasl.login.read.timeout.ms sasl.login.refresh.buffer.seconds=300 \
            sasl.login.refresh.min.period.seconds=60 sasl.login.refresh.window.factor=0.8 sasl.login.refresh.window.jitter=0.05 \
            sasl.login.retry.backoff.max.ms=10000 sasl.login.retry.backoff.ms=100 sasl.mechanism.controller.protocol=GSSAPI \
            sasl.mechanism.inter.broker.protocol=GSSAPI sasl.oauthbearer.allow.unverified.audience=false \
            sasl.oauthbearer.allow.unverified.issuer=false sasl.oauthbearer.assertion.algorithm=RS256 \
            sasl.oauthbearer.assertion.claim.aud sasl.oauthbearer.assertion.claim.exp.seconds=300 \
            sasl.oauthbearer.assertion.claim.iss sasl.oauthbearer.assertion.claim.jti.include=false \
            sasl.oauthbearer.assertion.claim.nbf.seconds=60 sasl.oauthbearer.assertion.claim.sub sasl.oauthbearer.assertion.file \
            sasl.oauthbearer.assertion.private.key.file sasl.oauthbearer.assertion.private.key.passphrase \
            sasl.oauthbearer.assertion.template.file sasl.oauthbearer.client.credentials.client.id \
            sasl.oauthbearer.client.credentials.client.secret \
            sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms=10000 sasl.oauthbearer.jwks.endpoint.retry.backoff.ms=100 \
            sasl.oauthbearer.jwt.retriever.class=org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever \
            sasl.oauthbearer.jwt.validator.class=org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator \
            sasl.oauthbearer.scope sasl.oauthbearer.scope.claim.name=scope \
            sasl.oauthbearer.token.endpoint.url sasl.server.max.receive.size=524288",
    },
    Family {
        support: Support::NoEffect,
        doc: "Has no effect in Semel: TLS is set up by PEM files in tls.dir.",
        names: "\
            ssl.allow.dn.changes ssl.allow.san.changes ssl.endpoint.identification.algorithm ssl.key.password \
            ssl.keymanager.algorithm ssl.keystore.password ssl.keystore.type ssl.protocol ssl.provider \
            ssl.secure.random.implementation ssl.trustmanager.algorithm ssl.truststore.password ssl.truststore.type",
    },
    Family {
        support: Support::Unsupported,
        doc: "Not supported by Semel: max.connections.per.ip is the same for every address.",
        names: "max.connections.per.ip.overrides",
    },
    Family {
        support: Support::Unsupported,
        doc: "Not supported by Semel: it has no such feature.",
        names: "\
            client.quota.callback.class cordoned.log.dirs log.cleaner.io.max.bytes.per.second=1.7976931348623157E308 \
            log.dir.failure.timeout.ms=30000 max.request.partition.size.limit=2000 offsets.topic.compression.codec=0",
    },
    Family {
        support: Support::Unsupported,
        doc: "Not supported by Semel: it runs no Java classes, and has Kafka's built-in assignors and dead-letter handling.",
        names: "\
            group.share.assignors=simple group.share.dlq.manager.class.name=org.apache.kafka.server.share.dlq.DefaultShareGroupDLQManager \
            group.streams.assignors=sticky group.streams.topology.description.plugin.class",
    },
    Family {
        support: Support::NoEffect,
        doc: "Has no effect in Semel: patterns are matched again whenever topics change.",
        names: "group.consumer.regex.refresh.interval.ms",
    },
    Family {
        support: Support::Unsupported,
        doc: "Not supported by Semel: it assigns no warm-up tasks, and neither does Kafka 4.4.",
        names: "group.streams.max.warmup.replicas=20 group.streams.num.warmup.replicas=2",
    },
    Family {
        support: Support::NoEffect,
        doc: "Has no effect in Semel: it sizes its threads, queues and buffers itself.",
        names: "\
            background.threads delete.records.purgatory.purge.interval.requests fetch.purgatory.purge.interval.requests \
            group.consumer.assignor.offload.enable group.share.assignor.offload.enable group.streams.assignor.offload.enable \
            group.coordinator.background.threads group.coordinator.cached.buffer.max.bytes group.coordinator.threads \
            log.cleaner.io.buffer.load.factor log.cleaner.io.buffer.size log.cleaner.threads \
            num.io.threads num.network.threads num.recovery.threads.per.data.dir num.replica.alter.log.dirs.threads \
            offsets.load.buffer.size producer.purgatory.purge.interval.requests queued.max.requests \
            replica.socket.receive.buffer.bytes share.coordinator.cached.buffer.max.bytes share.coordinator.load.buffer.size \
            share.coordinator.threads share.fetch.purgatory.purge.interval.requests socket.listen.backlog.size \
            socket.receive.buffer.bytes socket.send.buffer.bytes transaction.state.log.load.buffer.size",
    },
    Family {
        support: Support::NoEffect,
        doc: "Has no effect in Semel: the group coordinators keep the state of share groups.",
        names: "\
            group.share.initialize.retry.interval.ms group.share.persister.class.name share.coordinator.append.linger.ms \
            share.coordinator.cold.partition.snapshot.interval.ms share.coordinator.snapshot.update.records.per.snapshot \
            share.coordinator.state.topic.compression.codec share.coordinator.state.topic.min.isr \
            share.coordinator.state.topic.num.partitions share.coordinator.state.topic.prune.interval.ms \
            share.coordinator.state.topic.replication.factor share.coordinator.state.topic.segment.bytes \
            share.coordinator.write.timeout.ms",
    },
    Family {
        support: Support::NoEffect,
        doc: "Has no effect in Semel: addresses and directories have their own configuration keys, to which a server.properties \
            file is mapped.",
        names: "\
            controller.listener.names controller.quorum.bootstrap.servers controller.quorum.voters early.start.listeners \
            inter.broker.listener.name log.dir metadata.log.dir",
    },
    Family {
        support: Support::NoEffect,
        doc: "Has no effect in Semel: quotas are token buckets, without windows.",
        names: "\
            alter.log.dirs.replication.quota.window.num alter.log.dirs.replication.quota.window.size.seconds \
            controller.quota.window.num controller.quota.window.size.seconds quota.window.num quota.window.size.seconds \
            replication.quota.window.num replication.quota.window.size.seconds",
    },
    Family {
        support: Support::NoEffect,
        doc: "Has no effect in Semel: its controllers have their own configuration keys for Raft and snapshots.",
        names: "\
            controller.performance.always.log.threshold.ms controller.performance.sample.period.ms \
            controller.quorum.append.linger.ms controller.quorum.auto.join.enable controller.quorum.election.backoff.max.ms \
            controller.quorum.election.timeout.ms controller.quorum.fetch.max.bytes controller.quorum.fetch.snapshot.max.bytes \
            controller.quorum.fetch.timeout.ms controller.quorum.request.timeout.ms controller.quorum.retry.backoff.ms \
            controller.socket.timeout.ms internal.metadata.delete.delay.millis internal.metadata.log.segment.bytes \
            internal.metadata.max.batch.size.in.bytes metadata.log.max.record.bytes.between.snapshots \
            metadata.log.max.snapshot.interval.ms metadata.log.segment.bytes metadata.log.segment.ms metadata.max.idle.interval.ms \
            metadata.max.retention.bytes metadata.max.retention.ms",
    },
    Family {
        support: Support::NoEffect,
        doc: "Has no effect in Semel: leaders stream records to their followers.",
        names: "\
            replica.fetch.max.bytes replica.fetch.min.bytes replica.fetch.response.max.bytes replica.fetch.wait.max.ms \
            replica.socket.timeout.ms",
    },
    Family {
        support: Support::NoEffect,
        doc: "Has no effect in Semel: metrics are served for Prometheus.",
        names: "\
            kafka.metrics.polling.interval.secs kafka.metrics.reporters metric.reporters metrics.num.samples metrics.recording.level \
            metrics.sample.window.ms",
    },
    Family {
        support: Support::NoEffect,
        doc: "Has no effect in Semel: it has no unstable APIs or features.",
        names: "unstable.api.versions.enable unstable.feature.versions.enable",
    },
    Family {
        support: Support::NoEffect,
        doc: "Has no effect in Semel: it manages this timing internally.",
        names: "\
            add.partitions.to.txn.retry.backoff.max.ms add.partitions.to.txn.retry.backoff.ms initial.broker.registration.timeout.ms \
            log.flush.offset.checkpoint.interval.ms log.flush.start.offset.checkpoint.interval.ms log.initial.task.delay.ms \
            offsets.commit.timeout.ms request.timeout.ms server.max.startup.time.ms socket.connection.setup.timeout.max.ms \
            socket.connection.setup.timeout.ms transaction.abort.timed.out.transaction.cleanup.interval.ms \
            unclean.leader.election.interval.ms",
    },
    Family {
        support: Support::NoEffect,
        doc: "Has no effect in Semel: Kafka 4 has dropped it too.",
        names: "\
            broker.id.generation.enable control.plane.listener.name controlled.shutdown.max.retries \
            controlled.shutdown.retry.backoff.ms inter.broker.protocol.version leader.imbalance.per.broker.percentage \
            log.message.downconversion.enable log.message.format.version offsets.commit.required.acks reserved.broker.max.id \
            zookeeper.connect zookeeper.connection.timeout.ms zookeeper.session.timeout.ms",
    },
];
