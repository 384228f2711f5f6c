import java.time.Duration;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** BOOTSTRAP TOPIC PARTITIONS NAME PRODUCERS [KEY=VALUE]...: as transactions.py, with the Java client. */
public class Transactions {
    public static void main(String[] words) {
        for (int number = 0; number < Integer.parseInt(words[4]); number++) {
            Properties settings = new Properties();
            String name = words[3] + "-" + number;
            settings.putAll(Map.of("bootstrap.servers", words[0], "transactional.id", name, "group.id", name));
            for (int at = 5; at < words.length; at++) settings.put(words[at].split("=")[0], words[at].split("=")[1]);
            new Thread(() -> write(settings, name, words[1], Integer.parseInt(words[2]))).start();
        }
    }

    static void write(Properties settings, String name, String topic, int partitions) {
        ConsumerGroupMetadata group;
        try (var member = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            group = member.groupMetadata();
        }
        for (long number = 1; ; number++) {
            var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
            try {
                producer.initTransactions();
                for (; ; number++) {
                    tell(name, number, "begun");
                    producer.beginTransaction();
                    for (int at = 0; at < partitions; at++) producer.send(new ProducerRecord<>(topic, at, null, name + " " + number));
                    producer.sendOffsetsToTransaction(Map.of(new TopicPartition(topic, 0), new OffsetAndMetadata(number)), group);
                    if (number % 5 == 0) {
                        producer.flush();
                        producer.abortTransaction();
                        continue;
                    }
                    tell(name, number, "unknown");
                    producer.commitTransaction();
                    tell(name, number, "committed");
                    Thread.sleep(200);
                }
            } catch (KafkaException | IllegalStateException | InterruptedException error) {
                System.out.println("# " + name + " starts again: " + error);
                producer.close(Duration.ZERO);
            }
        }
    }

    static void tell(String name, long number, String fate) {
        System.out.println("= " + name + " " + number + " " + fate + " " + System.currentTimeMillis() / 1000.0);
    }
}
