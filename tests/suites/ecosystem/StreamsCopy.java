import java.util.List;
import java.util.Optional;
import java.util.Properties;
import java.util.Set;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.kstream.Repartitioned;
import org.apache.kafka.streams.processor.StreamPartitioner;

/** Copies `in` to `out` exactly once. On the way each record becomes two, which have the same headers. */
public class StreamsCopy {
    public static void main(String[] arguments) {
        var settings = new Properties();
        settings.put("application.id", "copy");
        settings.put("bootstrap.servers", arguments[0]);
        settings.put("state.dir", arguments[1]);
        settings.put("processing.guarantee", "exactly_once_v2");
        settings.put("main.consumer.group.instance.id", "copy");
        // Keeps transactions open for long enough to be killed in.
        settings.put("producer.linger.ms", "5");
        settings.put("commit.interval.ms", "500");
        var text = Serdes.String();
        StreamPartitioner<String, String> byKey = (_, key, _, _) -> Optional.of(Set.of(Integer.valueOf(key)));
        var builder = new StreamsBuilder();
        builder.stream("in", Consumed.with(text, text))
            .flatMapValues(number -> List.of("first", number))
            .repartition(Repartitioned.with(text, text).withStreamPartitioner(byKey))
            .filter((_, value) -> !value.equals("first"))
            .to("out", Produced.with(text, text, byKey));
        new KafkaStreams(builder.build(), settings).start();
    }
}
