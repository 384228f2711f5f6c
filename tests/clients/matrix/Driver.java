import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The client matrix's driver for Kafka's Java client. See README.md. */
public class Driver {
    public static void main(String[] args) throws Exception {
        Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", args[1]));
        if (args[0].equals("produce")) {
            produce(settings, args[2]);
            return;
        }
        settings.putAll(Map.of("group.id", args[2], "auto.offset.reset", "earliest"));
        if (!args[3].equals("default")) settings.put("isolation.level", args[3]);
        consume(settings, List.of(args).subList(4, args.length));
    }

    static void produce(Map<String, Object> settings, String topic) throws Exception {
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        for (var lines = new Scanner(System.in); lines.hasNextLine(); ) {
            var sent = new ArrayList<Future<RecordMetadata>>();
            for (var word : lines.nextLine().split(" ")) {
                var record = new ProducerRecord<>(topic, word, word);
                record.headers().add("idempotency-key", word.getBytes());
                sent.add(producer.send(record));
            }
            for (var report : sent) System.out.print(report.get().offset() + " ");
            System.out.println();
        }
    }

    static void consume(Map<String, Object> settings, List<String> topics) {
        var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.subscribe(topics);
        while (true) {
            for (var record : consumer.poll(Duration.ofSeconds(1))) {
                System.out.println(record.topic() + "," + record.offset() + "," + hex(record.key()) + "," + hex(record.value()));
            }
        }
    }

    static String hex(byte[] data) {
        return data == null ? "" : HexFormat.of().formatHex(data);
    }
}
