import java.util.Map;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.utils.Bytes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.state.KeyValueStore;

/**
 * Groups numbers by their remainder, and writes "NUMBER TOTAL" for each, with the running total of its group.
 *
 * <p>Its arguments are the bootstrap addresses, the state directory, the application id, and the input and output topics.
 */
public class Totals {
    public static void main(String[] arguments) {
        var settings = new Properties();
        settings.put("application.id", arguments[2]);
        settings.put("bootstrap.servers", arguments[0]);
        settings.put("state.dir", arguments[1]);
        settings.put("processing.guarantee", "exactly_once_v2");
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        settings.put("statestore.cache.max.bytes", "0");
        settings.put("repartition.purge.interval.ms", "2000");
        // The next instance takes over at once, and not after the session's timeout.
        settings.put("main.consumer.group.instance.id", "only");
        settings.put("main.consumer.session.timeout.ms", "10000");
        // Records reach the log long before their commit, so that most kills leave some to abort.
        settings.put("producer.linger.ms", "20");
        settings.put("commit.interval.ms", "1000");
        var store = Materialized.<String, String, KeyValueStore<Bytes, byte[]>>as("totals")
            .withLoggingEnabled(Map.of("segment.ms", "5000", "min.cleanable.dirty.ratio", "0.01"));
        var builder = new StreamsBuilder();
        builder.<String, String>stream(arguments[3])
            .groupBy((key, number) -> Long.toString(Long.parseLong(number) % 17))
            .aggregate(() -> "0 0", (key, number, last) -> number + " " + (Long.parseLong(last.split(" ")[1]) + Long.parseLong(number)), store)
            .toStream()
            .to(arguments[4]);
        var streams = new KafkaStreams(builder.build(), settings);
        streams.setUncaughtExceptionHandler(error -> StreamThreadExceptionResponse.REPLACE_THREAD);
        Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
        streams.start();
    }
}
