import java.util.Map;
import java.util.Objects;
import java.util.Properties;
import java.util.TreeMap;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.Topology;
import org.apache.kafka.streams.processor.api.Processor;
import org.apache.kafka.streams.processor.api.ProcessorContext;
import org.apache.kafka.streams.processor.api.Record;
import org.apache.kafka.streams.state.KeyValueStore;
import org.apache.kafka.streams.state.Stores;

/**
 * The Kafka Streams application that scripts/tables kills. It adds each amount to its key's sum, and a null deletes the key.
 *
 * <p>Its arguments are the bootstrap addresses, the replication factor and the state directory.
 */
public class StreamsTable implements Processor<String, String, Void, Void> {
    private ProcessorContext<Void, Void> context;
    private KeyValueStore<String, Long> table;

    public static void main(String[] arguments) {
        var settings = new Properties();
        settings.put("application.id", "sums");
        settings.put("bootstrap.servers", arguments[0]);
        settings.put("replication.factor", arguments[1]);
        settings.put("state.dir", arguments[2]);
        settings.put("processing.guarantee", "exactly_once_v2");
        // The next instance takes over at once, and not after the session's timeout.
        settings.put("main.consumer.group.instance.id", "only");
        // Tombstones must outlast one read of the changelog.
        var store = Stores.keyValueStoreBuilder(Stores.persistentKeyValueStore("table"), Serdes.String(), Serdes.Long())
            .withLoggingEnabled(Map.of("delete.retention.ms", "5000"));
        // Records reach the log long before their commit, so that most kills leave some to abort.
        settings.put("producer.linger.ms", "5");
        settings.put("commit.interval.ms", "300");
        var topology = new Topology()
            .addSource("input", new StringDeserializer(), new StringDeserializer(), "amounts")
            .addProcessor("sum", StreamsTable::new, "input")
            .addStateStore(store, "sum");
        new KafkaStreams(topology, settings).start();
    }

    /** Streams calls this when the store is restored, and before any input. */
    @Override
    public void init(ProcessorContext<Void, Void> context) {
        this.context = context;
        table = context.getStateStore("table");
        var restored = new TreeMap<String, Long>();
        try (var entries = table.all()) {
            entries.forEachRemaining(entry -> restored.put(entry.key, entry.value));
        }
        System.out.println("restored " + context.taskId().partition() + " " + restored);
    }

    @Override
    public void process(Record<String, String> record) {
        if (record.value() == null) {
            table.delete(record.key());
        } else {
            table.put(record.key(), Objects.requireNonNullElse(table.get(record.key()), 0L) + Long.parseLong(record.value()));
        }
        // Says which part of the input a restored table stands for.
        table.put("position", context.recordMetadata().orElseThrow().offset() + 1);
    }
}
