import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.annotation.EnableKafka;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.DefaultAfterRollbackProcessor;
import org.springframework.kafka.transaction.KafkaTransactionManager;
import org.springframework.util.backoff.FixedBackOff;

/** Copies `in` to `out` exactly once. Its listener throws now and then, so that the container rolls back too. */
@EnableKafka
public class SpringCopy {
    private static final String BOOTSTRAP = System.getProperty("bootstrap");

    private final DefaultKafkaProducerFactory<String, String> producers = new DefaultKafkaProducerFactory<>(
        // A successor cannot read offsets while a transaction holds some, and starts its producer only once it has records.
        Map.of("bootstrap.servers", BOOTSTRAP, "transactional.id", "copy-", "transaction.timeout.ms", 10_000),
        new StringSerializer(), new StringSerializer());
    private final KafkaTemplate<String, String> template = new KafkaTemplate<>(producers);
    private int batches;

    @Bean
    ConcurrentKafkaListenerContainerFactory<String, String> kafkaListenerContainerFactory() {
        var factory = new ConcurrentKafkaListenerContainerFactory<String, String>();
        factory.setConsumerFactory(new DefaultKafkaConsumerFactory<>(
            Map.of("bootstrap.servers", BOOTSTRAP, "isolation.level", "read_committed", "auto.offset.reset", "earliest",
                "group.instance.id", "copy"),
            new StringDeserializer(), new StringDeserializer()));
        factory.setBatchListener(true);
        factory.getContainerProperties().setKafkaAwareTransactionManager(new KafkaTransactionManager<>(producers));
        factory.setAfterRollbackProcessor(new DefaultAfterRollbackProcessor<>(new FixedBackOff(100, FixedBackOff.UNLIMITED_ATTEMPTS)));
        return factory;
    }

    @KafkaListener(id = "copy", topics = "in")
    void copy(List<ConsumerRecord<String, String>> records) throws InterruptedException {
        for (var record : records) template.send("out", record.partition(), record.key(), record.value());
        template.flush();
        // Keeps the transaction open for long enough to be killed in.
        Thread.sleep(100);
        if (++batches % 5 == 2) throw new IllegalStateException("rolled back on purpose");
    }

    public static void main(String[] args) {
        new AnnotationConfigApplicationContext(SpringCopy.class);
    }
}
