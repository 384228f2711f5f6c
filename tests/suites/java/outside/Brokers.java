package outside;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Properties;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Collectors;
import kafka.network.SocketServer;
import kafka.server.ControllerServer;
import kafka.server.KafkaBroker;
import kafka.server.KafkaConfig;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ListTopicsOptions;
import org.apache.kafka.clients.admin.TopicDescription;
import org.apache.kafka.clients.admin.TopicListing;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.controller.Controller;
import org.apache.kafka.coordinator.group.GroupCoordinator;
import org.apache.kafka.metadata.LeaderAndIsr;
import org.apache.kafka.metadata.MetadataCache;
import org.mockito.Mockito;

/** Stands in for brokers that tests take for objects of their own JVM: says what a client can find out, and else skips the test. */
public final class Brokers {
    private interface Answer {
        Object to(Method method, Object[] arguments) throws Exception;
    }

    public static final int CONTROLLER = 9999;

    private Brokers() { }

    public static KafkaBroker of(Outside cluster, int id, Map<String, String> settings) {
        Properties properties = new Properties();
        properties.put("process.roles", "broker");
        properties.put("node.id", String.valueOf(id));
        properties.put("controller.quorum.voters", CONTROLLER + "@127.0.0.1:1");
        properties.put("controller.listener.names", "CONTROLLER");
        properties.put("listeners", "EXTERNAL://127.0.0.1:" + cluster.port(id));
        properties.put("listener.security.protocol.map", "EXTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT");
        properties.put("inter.broker.listener.name", "EXTERNAL");
        // Tests ask this to know which epochs to expect. Semel spaces the assignments of large groups only.
        if ("semel".equals(System.getProperty("outside.peer"))) {
            List.of("consumer", "share", "streams").forEach(kind -> properties.put("group." + kind + ".assignment.interval.ms", "0"));
        }
        properties.putAll(settings);
        KafkaConfig config = KafkaConfig.fromProps(properties, false);
        SocketServer socket = Mockito.mock(SocketServer.class);
        Mockito.when(socket.boundPort(Mockito.any())).thenReturn(cluster.port(id));
        MetadataCache metadata = metadata(cluster);
        GroupCoordinator groups = standIn(GroupCoordinator.class, (method, arguments) -> {
            if (!method.getName().equals("groupMetadataTopicConfigs")) return within(method);
            Properties topic = new Properties();
            topic.putAll(Map.of("cleanup.policy", "compact", "compression.type", "producer", "segment.bytes", "104857600"));
            return topic;
        });
        return standIn(KafkaBroker.class, (method, arguments) -> switch (method.getName()) {
            case "config" -> config;
            case "socketServer" -> socket;
            case "boundPort" -> cluster.port(id);
            case "metadataCache" -> metadata;
            case "groupCoordinator" -> groups;
            case "isShutdown" -> cluster.isDown(id);
            case "awaitShutdown" -> null;
            case "shutdown" -> {
                cluster.stopBroker(id);
                yield null;
            }
            case "startup" -> {
                cluster.startBroker(id);
                yield null;
            }
            default -> within(method);
        });
    }

    /** None to go through; one that is asked for by its id knows the ids of topics. */
    public static Map<Integer, ControllerServer> controllers(Outside cluster) {
        Controller controller = standIn(Controller.class, (method, arguments) -> {
            if (!method.getName().equals("findAllTopicIds")) return within(method);
            try (Admin admin = Admin.create(Map.of("bootstrap.servers", cluster.bootstrap()))) {
                var topics = admin.listTopics(new ListTopicsOptions().listInternal(true)).listings().get().stream();
                return CompletableFuture.completedFuture(topics.collect(Collectors.toMap(TopicListing::name, TopicListing::topicId)));
            }
        });
        return new HashMap<>() {
            @Override
            public ControllerServer get(Object id) {
                ControllerServer server = Mockito.mock(ControllerServer.class);
                Mockito.when(server.controller()).thenReturn(controller);
                return server;
            }
        };
    }

    private static MetadataCache metadata(Outside cluster) {
        return standIn(MetadataCache.class, (method, arguments) -> {
            String name = arguments == null ? "" : arguments[0] instanceof TopicPartition p ? p.topic() : String.valueOf(arguments[0]);
            return switch (method.getName()) {
                case "getAliveBrokerNodes" -> {
                    try (Admin admin = Admin.create(Map.of("bootstrap.servers", cluster.bootstrap()))) {
                        yield List.copyOf(admin.describeCluster().nodes().get());
                    }
                }
                case "numPartitions" -> topic(cluster, name).map(topic -> topic.partitions().size());
                case "contains" -> topic(cluster, name).map(topic ->
                    !(arguments[0] instanceof TopicPartition p) || p.partition() < topic.partitions().size()).orElse(false);
                case "getTopicId" -> topic(cluster, name).map(TopicDescription::topicId).orElse(Uuid.ZERO_UUID);
                case "getLeaderAndIsr" -> topic(cluster, name).flatMap(topic -> topic.partitions().stream()
                    .filter(p -> p.partition() == (int) arguments[1] && p.leader() != null).findFirst())
                    .map(p -> new LeaderAndIsr(p.leader().id(), p.isr().stream().map(Node::id).toList()));
                default -> within(method);
            };
        });
    }

    private static Optional<TopicDescription> topic(Outside cluster, String name) {
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", cluster.bootstrap()))) {
            return Optional.of(admin.describeTopics(List.of(name)).allTopicNames().get().get(name));
        } catch (Exception e) {
            return Optional.empty();
        }
    }

    private static Object within(Method method) {
        throw Outside.skip("looks into " + method.getDeclaringClass().getSimpleName() + "." + method.getName());
    }

    private static <T> T standIn(Class<T> type, Answer answer) {
        InvocationHandler handler = (self, method, arguments) -> switch (method.getName()) {
            case "hashCode" -> System.identityHashCode(self);
            case "equals" -> self == arguments[0];
            case "toString" -> type.getSimpleName() + " outside";
            default -> answer.to(method, arguments);
        };
        return type.cast(Proxy.newProxyInstance(type.getClassLoader(), new Class<?>[] {type}, handler));
    }
}
