// Writes exactly one record to `receipts` for each record of `payments`. ../../README.md says how to run it.
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.errors.TransactionAbortableException;
import org.apache.kafka.common.serialization.*;

void main() {
    Map<String, Object> reading = Map.of("bootstrap.servers", "127.0.0.1:9092", "group.id", "receipts",
        "group.instance.id", "receipts-1", "auto.offset.reset", "earliest", "enable.auto.commit", false,
        "isolation.level", "read_committed");
    Map<String, Object> writing = Map.of("bootstrap.servers", "127.0.0.1:9092", "transactional.id", "receipts-1");
    try (var consumer = new KafkaConsumer<>(reading, new StringDeserializer(), new StringDeserializer());
         var producer = new KafkaProducer<>(writing, new StringSerializer(), new StringSerializer())) {
        producer.initTransactions();
        consumer.subscribe(List.of("payments"));
        while (true) {
            var payments = consumer.poll(Duration.ofSeconds(1));
            if (payments.isEmpty()) continue;
            producer.beginTransaction();
            try {
                for (var payment : payments)
                    producer.send(new ProducerRecord<>("receipts", payment.key(), "received " + payment.value()));
                producer.sendOffsetsToTransaction(payments.nextOffsets(), consumer.groupMetadata());
                producer.commitTransaction();    // throws if a send has failed
            } catch (CommitFailedException | TransactionAbortableException abortable) {    // such as after a rebalance
                producer.abortTransaction();
                for (var partition : payments.partitions())
                    consumer.seek(partition, payments.records(partition).get(0).offset());
            }
        }
    }
}
