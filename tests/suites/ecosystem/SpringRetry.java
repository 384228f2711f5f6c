import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.annotation.EnableKafkaRetryTopic;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.retrytopic.RetryTopicConfiguration;
import org.springframework.kafka.retrytopic.RetryTopicConfigurationBuilder;
import org.springframework.scheduling.TaskScheduler;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;

/** Copies `in` to `out` at the third attempt. So each record is written to `in-retry` twice, with the headers that it came with. */
@EnableKafkaRetryTopic
public class SpringRetry {
    private static final String BOOTSTRAP = System.getProperty("bootstrap");
    private static final int ATTEMPTS = 3;

    private final KafkaTemplate<String, String> template = new KafkaTemplate<>(new DefaultKafkaProducerFactory<>(
        Map.of("bootstrap.servers", BOOTSTRAP, "linger.ms", 0), new StringSerializer(), new StringSerializer()));
    private final Map<String, Integer> attempts = new ConcurrentHashMap<>();

    @Bean
    ConcurrentKafkaListenerContainerFactory<String, String> kafkaListenerContainerFactory() {
        var factory = new ConcurrentKafkaListenerContainerFactory<String, String>();
        factory.setConsumerFactory(new DefaultKafkaConsumerFactory<>(
            // The container seeks after each failure, and then waits for the fetch that is under way.
            Map.of("bootstrap.servers", BOOTSTRAP, "auto.offset.reset", "earliest", "fetch.max.wait.ms", 5),
            new StringDeserializer(), new StringDeserializer()));
        return factory;
    }

    @Bean
    RetryTopicConfiguration retries() {
        return RetryTopicConfigurationBuilder.newInstance().fixedBackOff(100).maxAttempts(ATTEMPTS).useSingleTopicForSameIntervals()
            .doNotAutoCreateRetryTopics().doNotConfigureDlt().create(template);
    }

    @Bean
    TaskScheduler scheduler() {
        return new ThreadPoolTaskScheduler();
    }

    @KafkaListener(id = "copy", topics = "in")
    void copy(ConsumerRecord<String, String> record) {
        if (attempts.merge(record.value(), 1, Integer::sum) < ATTEMPTS) throw new IllegalStateException("failed on purpose");
        template.send("out", record.partition(), record.key(), record.value());
    }

    public static void main(String[] args) {
        new AnnotationConfigApplicationContext(SpringRetry.class);
    }
}
