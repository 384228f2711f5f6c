import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** An order service on the Java client: {@code Orders BOOTSTRAP STEP...}. tests/e2e/orders.rs describes the steps and the output. */
public class Orders {
    private static final Duration LIMIT = Duration.ofSeconds(60);

    public static void main(String[] arguments) throws InterruptedException {
        String bootstrap = arguments[0];
        // Idempotent unless told otherwise.
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "linger.ms", 10_000, "compression.type", "gzip");
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (String step : List.of(arguments).subList(1, arguments.length)) {
                List<String> words = List.of(step.split(" "));
                switch (words.get(0)) {
                    case "send" -> send(producer, words.get(1), words.subList(2, words.size())).forEach(System.out::println);
                    case "unconfirmed" -> send(producer, words.get(1), words.subList(2, words.size()));
                    case "read" -> System.out.println(read(bootstrap, words.get(1)));
                    case "stall" -> Thread.sleep(2 * LIMIT.toMillis());
                    default -> throw new IllegalArgumentException(step + " is no step");
                }
            }
        }
    }

    /** Sends the records as one batch, and returns a line for each. */
    private static List<String> send(KafkaProducer<String, String> producer, String topic, List<String> records)
            throws InterruptedException {
        List<Future<RecordMetadata>> results = new ArrayList<>();
        for (String text : records) {
            String[] parts = text.split("[=@]");
            var record = new ProducerRecord<>(topic, parts[1], parts[1]);
            if (!parts[0].equals("-")) {
                record.headers().add("idempotency-key", parts[0].getBytes(UTF_8));
            }
            if (parts.length > 2) {
                record.headers().add("semel-expected-offset", parts[2].getBytes(UTF_8));
            }
            results.add(producer.send(record));
        }
        var waiting = CompletableFuture.runAsync(
                () -> System.out.println("waiting " + records.get(0)), CompletableFuture.delayedExecutor(1, TimeUnit.SECONDS));
        producer.flush();
        waiting.cancel(false);
        List<String> lines = new ArrayList<>();
        for (int index = 0; index < records.size(); index++) {
            try {
                lines.add("stored " + records.get(index) + " " + results.get(index).get().offset());
            } catch (ExecutionException failure) {
                lines.add("refused " + records.get(index) + " " + failure.getCause());
            }
        }
        return lines;
    }

    private static String read(String bootstrap, String topic) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "auto.offset.reset", "earliest", "fetch.max.wait.ms", 50);
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            var partition = new TopicPartition(topic, 0);
            consumer.assign(List.of(partition));
            long end = consumer.endOffsets(List.of(partition)).get(partition);
            long deadline = System.nanoTime() + LIMIT.toNanos();
            var line = new StringBuilder("read");
            while (consumer.position(partition) < end) {
                if (System.nanoTime() - deadline > 0) {
                    throw new IllegalStateException("no end after " + line);
                }
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    line.append(" ").append(record.offset()).append(":").append(record.value());
                }
            }
            return line.toString();
        }
    }
}
