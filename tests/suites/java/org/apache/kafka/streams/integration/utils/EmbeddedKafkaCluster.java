package org.apache.kafka.streams.integration.utils;

import java.util.Arrays;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.TreeMap;
import java.util.UUID;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.ListTopicsOptions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaFuture;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.InvalidReplicationFactorException;
import org.apache.kafka.common.errors.InvalidConfigurationException;
import org.apache.kafka.common.errors.UnknownTopicOrPartitionException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.server.util.MockTime;
import org.apache.kafka.test.TestUtils;
import outside.Outside;

/** In the place of Kafka's class of this name: the tests of Streams get a cluster outside this JVM. */
public class EmbeddedKafkaCluster {
    /** As the original has it, less what is about its JVM. */
    private static final Map<String, String> SETTINGS = Map.of(
        "auto.create.topics.enable", "true",
        "group.initial.rebalance.delay.ms", "0",
        "group.min.session.timeout.ms", "0",
        "offsets.topic.num.partitions", "5",
        "offsets.topic.replication.factor", "1",
        "transaction.state.log.num.partitions", "5",
        "transaction.state.log.replication.factor", "1",
        "transaction.state.log.min.isr", "1",
        "min.insync.replicas", "1",
        "default.replication.factor", "1");

    public final MockTime time;
    private final Outside outside;
    private final int brokers;

    public EmbeddedKafkaCluster(int brokers) {
        this(brokers, new Properties());
    }

    public EmbeddedKafkaCluster(int brokers, Properties settings) {
        this(brokers, settings, System.currentTimeMillis());
    }

    public EmbeddedKafkaCluster(int brokers, Properties settings, long millis) {
        this(brokers, settings, Map.of(), millis, System.nanoTime());
    }

    public EmbeddedKafkaCluster(int brokers, Properties settings, Map<Integer, Map<String, String>> ofBroker) {
        this(brokers, settings, ofBroker, System.currentTimeMillis(), System.nanoTime());
    }

    public EmbeddedKafkaCluster(int brokers, Properties settings, Map<Integer, Map<String, String>> ofBroker, long millis, long nanos) {
        Map<String, String> all = new TreeMap<>(SETTINGS);
        settings.forEach((name, value) -> all.put(name.toString(), value.toString()));
        this.brokers = brokers;
        this.outside = new Outside(brokers, all, ofBroker);
        this.time = new MockTime(millis, nanos);
    }

    public void start() {
        outside.start();
    }

    public void stop() {
        outside.stop();
    }

    public void verifyClusterReadiness() { }

    public String bootstrapServers() {
        return outside.bootstrap();
    }

    public boolean sslEnabled() {
        return false;
    }

    public Map<String, String> clientDefaultConfig() {
        return new HashMap<>(Map.of("bootstrap.servers", bootstrapServers()));
    }

    public Admin createAdminClient() {
        return Admin.create(new HashMap<String, Object>(clientDefaultConfig()));
    }

    private interface Question<T> {
        KafkaFuture<T> ask(Admin admin);
    }

    private <T> T ask(Question<T> question) {
        try (Admin admin = createAdminClient()) {
            return question.ask(admin).get();
        } catch (ExecutionException e) {
            throw e.getCause() instanceof RuntimeException cause ? cause : new IllegalStateException(e);
        } catch (InterruptedException e) {
            throw new IllegalStateException(e);
        }
    }

    public void createTopics(String... topics) throws InterruptedException {
        for (String topic : topics) createTopic(topic, 1, 1, Map.of());
    }

    public void createTopic(String topic) {
        createTopic(topic, 1, 1, Map.of());
    }

    public void createTopic(String topic, int partitions) {
        createTopic(topic, partitions, 1, Map.of());
    }

    public void createTopic(String topic, int partitions, int replicas) throws InterruptedException {
        createTopic(topic, partitions, replicas, Map.of());
    }

    public void createTopic(String topic, int partitions, int replicas, Map<String, String> settings) {
        if (replicas > brokers) throw new InvalidReplicationFactorException(replicas + " replicas on " + brokers + " brokers");
        ask(admin -> admin.createTopics(List.of(new NewTopic(topic, partitions, (short) replicas).configs(settings))).all());
        try {
            TestUtils.waitForCondition(() -> getAllTopicsInCluster().contains(topic), "no topic " + topic);
        } catch (InterruptedException e) {
            throw new IllegalStateException(e);
        }
    }

    public void deleteTopics(String... topics) {
        delete(Arrays.asList(topics));
    }

    public void deleteTopic(String topic) {
        delete(List.of(topic));
    }

    public void deleteAllTopics() {
        delete(ask(admin -> admin.listTopics().names()));
    }

    private void delete(Collection<String> topics) {
        for (String topic : topics) {
            try {
                ask(admin -> admin.deleteTopics(List.of(topic)).all());
            } catch (UnknownTopicOrPartitionException e) {
                // It is gone: that is what was asked for.
            }
        }
    }

    public void produce(Map<String, Object> settings, String topic, Integer partition, String key, String value) {
        Map<String, Object> all = new HashMap<>(clientDefaultConfig());
        all.putAll(settings);
        try (var producer = new KafkaProducer<>(all, new ByteArraySerializer(), new ByteArraySerializer())) {
            byte[] keyBytes = key == null ? null : key.getBytes();
            producer.send(new ProducerRecord<>(topic, partition, keyBytes, value == null ? null : value.getBytes())).get();
        } catch (InterruptedException | ExecutionException e) {
            throw new IllegalStateException(e);
        }
    }

    public KafkaConsumer<byte[], byte[]> createConsumer(Map<String, Object> settings) {
        Map<String, Object> all = new HashMap<>(clientDefaultConfig());
        all.putAll(Map.of("group.id", UUID.randomUUID().toString(), "auto.offset.reset", "earliest", "enable.auto.commit", "false"));
        all.putAll(settings);
        return new KafkaConsumer<>(all, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    }

    public KafkaConsumer<byte[], byte[]> createConsumerAndSubscribeTo(Map<String, Object> settings, String... topics) {
        KafkaConsumer<byte[], byte[]> consumer = createConsumer(settings);
        consumer.subscribe(List.of(topics));
        return consumer;
    }

    public KafkaConsumer<byte[], byte[]> createConsumerAndSubscribeTo(
            Map<String, Object> settings, ConsumerRebalanceListener listener, String... topics) {
        KafkaConsumer<byte[], byte[]> consumer = createConsumer(settings);
        consumer.subscribe(List.of(topics), listener);
        return consumer;
    }

    public void waitForRemainingTopics(long millis, String... topics) throws InterruptedException {
        TestUtils.waitForCondition(() -> getAllTopicsInCluster().equals(Set.of(topics)), millis, "topics are not " + List.of(topics));
    }

    public Set<String> getAllTopicsInCluster() {
        return ask(admin -> admin.listTopics(new ListTopicsOptions().listInternal(true)).names());
    }

    public Properties getLogConfig(String topic) {
        ConfigResource resource = new ConfigResource(ConfigResource.Type.TOPIC, topic);
        Properties settings = new Properties();
        for (ConfigEntry entry : ask(admin -> admin.describeConfigs(List.of(resource)).all()).get(resource).entries()) {
            if (entry.value() != null) settings.put(entry.name(), entry.value());
        }
        return settings;
    }

    private void setOfGroup(String group, String name, int value) {
        AlterConfigOp change = new AlterConfigOp(new ConfigEntry(name, String.valueOf(value)), AlterConfigOp.OpType.SET);
        try {
            ask(admin -> admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, group), List.of(change))).all());
        } catch (InvalidConfigurationException noStreamsProtocol) {
            // They concern groups of the streams protocol alone: its tests go on to fail, and those of the classic one can run.
        }
    }

    public void setGroupSessionTimeout(String group, int millis) {
        setOfGroup(group, "streams.session.timeout.ms", millis);
    }

    public void setGroupHeartbeatTimeout(String group, int millis) {
        setOfGroup(group, "streams.heartbeat.interval.ms", millis);
    }

    public void setGroupStandbyReplicas(String group, int replicas) {
        setOfGroup(group, "streams.num.standby.replicas", replicas);
    }

    public void setGroupStreamsInitialRebalanceDelay(String group, int millis) {
        setOfGroup(group, "streams.initial.rebalance.delay.ms", millis);
    }
}
