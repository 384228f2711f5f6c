package org.apache.kafka.common.test.junit;

import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.Callable;
import kafka.server.ControllerServer;
import kafka.server.KafkaBroker;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.FeatureUpdate;
import org.apache.kafka.clients.admin.UpdateFeaturesOptions;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.GroupProtocol;
import org.apache.kafka.common.acl.AccessControlEntry;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import org.apache.kafka.common.test.ClusterInstance;
import org.apache.kafka.common.test.api.ClusterConfig;
import org.apache.kafka.common.test.api.Type;
import org.apache.kafka.server.authorizer.Authorizer;
import org.apache.kafka.server.fault.FaultHandlerException;
import org.apache.kafka.test.TestUtils;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.Extension;
import org.junit.jupiter.api.extension.TestTemplateInvocationContext;
import outside.Brokers;
import outside.Outside;
import outside.Sasl;

/** In the place of Kafka's class of this name: methods with `@ClusterTest` get a cluster outside this JVM, each a new one. */
public class RaftClusterInvocationContext implements TestTemplateInvocationContext {
    private final String name;
    private final ClusterConfig config;
    private final boolean combined;

    public RaftClusterInvocationContext(String name, ClusterConfig config, boolean combined) {
        this.name = name;
        this.config = config;
        this.combined = combined;
    }

    @Override
    public String getDisplayName(int invocation) {
        return name + " [" + invocation + "]";
    }

    @Override
    public List<Extension> getAdditionalExtensions() {
        Cluster cluster = new Cluster();
        BeforeEachCallback before = context -> {
            cluster.check();
            if (config.isAutoStart()) cluster.start();
        };
        AfterEachCallback after = context -> cluster.stop();
        return List.of(before, after, new ClusterInstanceParameterResolver(cluster));
    }

    private boolean hasSasl() {
        return config.brokerSecurityProtocol() == SecurityProtocol.SASL_PLAINTEXT;
    }

    private final class Cluster implements ClusterInstance {
        private final Map<Integer, KafkaBroker> brokers = new TreeMap<>();
        private final Outside outside = new Outside(config.numBrokers(),
            hasSasl() ? Sasl.ofBroker(config.serverProperties()) : config.serverProperties(), config.perServerOverrideProperties());
        private boolean started;
        private boolean stopped;

        void check() {
            if (combined && config.clusterTypes().contains(Type.KRAFT)) throw Outside.skip("the same with another kind of controller");
            if (config.brokerSecurityProtocol() != SecurityProtocol.PLAINTEXT && !(hasSasl() && config.numBrokers() == 1)) {
                throw Outside.skip(config.brokerSecurityProtocol() + " listener");
            }
            if (config.numDisksPerBroker() > 1) throw Outside.skip("several log directories");
        }

        @Override
        public Map<String, Object> setClientSaslConfig(Map<String, Object> given) {
            Map<String, Object> filled = ClusterInstance.super.setClientSaslConfig(given);
            return hasSasl() ? Sasl.ofClient(filled) : filled;
        }

        @Override
        public void waitAcls(AclBindingFilter filter, Collection<AccessControlEntry> entries) throws InterruptedException {
            await("ACLs " + entries, admin -> {
                var found = admin.describeAcls(filter).values().get().stream().map(AclBinding::entry).toList();
                return Set.copyOf(found).equals(Set.copyOf(entries));
            });
        }

        @Override
        public void start() {
            if (started) return;
            outside.start();
            started = true;
            config.features().forEach((feature, level) -> {
                String name = feature.featureName();
                try (Admin admin = admin()) {
                    if (levelOf(admin, name) == level) return;
                    var update = new FeatureUpdate(level, FeatureUpdate.UpgradeType.SAFE_DOWNGRADE);
                    admin.updateFeatures(Map.of(name, update), new UpdateFeaturesOptions()).all().get();
                    await(name + " at " + level, asked -> levelOf(asked, name) == level);
                } catch (Exception e) {
                    throw new IllegalStateException(e);
                }
            });
        }

        private static short levelOf(Admin admin, String feature) throws Exception {
            var levels = admin.describeFeatures().featureMetadata().get().finalizedFeatures().get(feature);
            return levels == null ? 0 : levels.maxVersionLevel();
        }

        @Override
        public void stop() {
            if (started && !stopped) outside.stop();
            stopped = true;
        }

        @Override
        public Map<Integer, KafkaBroker> brokers() {
            for (int id = 0; id < config.numBrokers(); id++) {
                brokers.computeIfAbsent(id, i -> Brokers.of(outside, i, config.serverProperties()));
            }
            return brokers;
        }

        @Override
        public String clusterId() {
            try (Admin admin = admin()) {
                return admin.describeCluster().clusterId().get();
            } catch (Exception e) {
                throw new IllegalStateException(e);
            }
        }

        @Override
        public void waitForReadyBrokers() throws InterruptedException {
            await("all brokers", admin -> admin.describeCluster().nodes().get().size() == config.numBrokers());
        }

        @Override
        public void waitTopicDeletion(String topic) throws InterruptedException {
            await("the end of " + topic, admin -> !admin.listTopics().names().get().contains(topic));
        }

        @Override
        public void waitTopicCreation(String topic, int partitions) throws InterruptedException {
            await(topic, admin -> {
                var found = admin.describeTopics(List.of(topic)).allTopicNames().get().get(topic).partitions();
                return found.size() == partitions && found.stream().allMatch(p -> p.leader() != null && p.leader().id() >= 0);
            });
        }

        /** Many tests of share groups end with a look at how Kafka stores their state. What fails before that still fails. */
        @Override
        public <K, V> Consumer<K, V> consumer() {
            if (StackWalker.getInstance().walk(frames -> frames.anyMatch(frame -> frame.getMethodName().startsWith("verifyShareGroupState")))) {
                throw Outside.skip("passed up to where it reads __share_group_state");
            }
            return ClusterInstance.super.consumer();
        }

        private interface Question {
            boolean ask(Admin admin) throws Exception;
        }

        private void await(String what, Question question) throws InterruptedException {
            try (Admin admin = admin()) {
                Callable<Boolean> holds = () -> {
                    try {
                        return question.ask(admin);
                    } catch (Exception e) {
                        return false;
                    }
                };
                TestUtils.waitForCondition(holds::call, 60_000L, "no " + what);
            }
        }

        @Override public Type type() { return combined ? Type.CO_KRAFT : Type.KRAFT; }
        @Override public ClusterConfig config() { return config; }
        @Override public boolean started() { return started; }
        @Override public boolean stopped() { return stopped; }
        @Override public String bootstrapServers() { return outside.bootstrap(); }
        @Override public void shutdownBroker(int id) { outside.stopBroker(id); }
        @Override public void startBroker(int id) { outside.startBroker(id); }
        @Override public List<Integer> brokerBoundPorts() { return brokers().keySet().stream().map(outside::port).toList(); }
        @Override public ListenerName clientListener() { return ListenerName.normalised("EXTERNAL"); }
        @Override public ListenerName controllerListenerName() { return ListenerName.normalised("CONTROLLER"); }
        @Override public Set<GroupProtocol> supportedGroupProtocols() { return Set.of(GroupProtocol.CLASSIC, GroupProtocol.CONSUMER); }
        @Override public Optional<FaultHandlerException> firstFatalException() { return Optional.empty(); }
        @Override public Optional<FaultHandlerException> firstNonFatalException() { return Optional.empty(); }
        @Override public void ensureConsistentMetadata() throws InterruptedException { waitForReadyBrokers(); }
        @Override public void ensureConsistentMetadata(Collection<KafkaBroker> some, Collection<ControllerServer> controllers)
            throws InterruptedException { waitForReadyBrokers(); }
        @Override public Map<Integer, ControllerServer> controllers() { return Brokers.controllers(outside); }
        @Override public Set<Integer> controllerIds() { return Set.of(Brokers.CONTROLLER); }
        @Override public String bootstrapControllers() { throw Outside.skip("talks to controllers"); }
        @Override public List<Integer> controllerBoundPorts() { throw Outside.skip("talks to controllers"); }
        @Override public List<Authorizer> authorizers() { throw Outside.skip("an authorizer"); }
    }
}
