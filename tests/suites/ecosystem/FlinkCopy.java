import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.Map;
import java.util.Optional;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.api.common.typeinfo.Types;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.runtime.state.StateSnapshotContext;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.streaming.api.operators.AbstractStreamOperator;
import org.apache.flink.streaming.api.operators.OneInputStreamOperator;
import org.apache.flink.streaming.runtime.streamrecord.StreamRecord;

/** Copies `in` to `out` exactly once, from the newest checkpoint in the working directory on. */
public class FlinkCopy {
    private static final Path CHECKPOINTS = Path.of("checkpoints").toAbsolutePath();

    /** Passes records on. On request, by a file, it blocks the thread that it shares with the sink, until the job is killed. */
    static class Hold extends AbstractStreamOperator<String> implements OneInputStreamOperator<String, String> {
        private boolean hasRecords;
        private Long heldCheckpoint;

        @Override
        public void processElement(StreamRecord<String> record) throws IOException, InterruptedException {
            // The source may emit one more before the mail is read, and the checkpoint does not cover that.
            if (heldCheckpoint != null) block(heldCheckpoint);
            hasRecords = true;
            output.collect(record);
        }

        @Override
        public void snapshotState(StateSnapshotContext context) throws Exception {
            super.snapshotState(context);
            long checkpoint = context.getCheckpointId();
            if (hasRecords && Files.exists(Path.of("before-checkpoint"))) block(checkpoint);
            // Other threads finish the checkpoint. The notice of that, which makes the sink commit, queues up behind this mail.
            if (hasRecords && Files.exists(Path.of("before-commit"))) {
                heldCheckpoint = checkpoint;
                getContainingTask().getMailboxExecutorFactory().createExecutor(0).execute(() -> block(checkpoint), "hold");
            }
            hasRecords = false;
        }

        private static void block(long checkpoint) throws IOException, InterruptedException {
            Files.writeString(Path.of("held"), Long.toString(checkpoint));
            Thread.sleep(Long.MAX_VALUE);
        }
    }

    private static Optional<Path> newestCheckpoint() throws IOException {
        try (var files = Files.walk(Files.createDirectories(CHECKPOINTS))) {
            return files.filter(file -> file.endsWith("_metadata")).map(Path::getParent)
                .max(Comparator.comparingLong(folder -> Long.parseLong(folder.getFileName().toString().replace("chk-", ""))));
        }
    }

    public static void main(String[] args) throws Exception {
        var config = Configuration.fromMap(Map.of(
            "execution.checkpointing.interval", "1 s",
            "execution.checkpointing.dir", CHECKPOINTS.toUri().toString(),
            "execution.checkpointing.externalized-checkpoint-retention", "RETAIN_ON_CANCELLATION",
            "jobmanager.bind-host", "127.0.0.1",
            "rest.bind-address", "127.0.0.1"));
        newestCheckpoint().ifPresent(checkpoint -> config.setString("execution.state-recovery.path", checkpoint.toUri().toString()));
        var source = KafkaSource.<String>builder().setBootstrapServers(args[0]).setTopics("in").setGroupId("copy")
            .setProperty("isolation.level", "read_committed").setValueOnlyDeserializer(new SimpleStringSchema()).build();
        var sink = KafkaSink.<String>builder().setBootstrapServers(args[0])
            .setRecordSerializer(KafkaRecordSerializationSchema.<String>builder().setTopic("out")
                .setKeySerializationSchema(new SimpleStringSchema()).setValueSerializationSchema(new SimpleStringSchema()).build())
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE).setTransactionalIdPrefix("copy")
            // Flink's default of an hour is above the brokers' transaction.max.timeout.ms.
            .setProperty("transaction.timeout.ms", "900000").build();
        var job = StreamExecutionEnvironment.createLocalEnvironment(1, config);
        job.fromSource(source, WatermarkStrategy.noWatermarks(), "in").uid("in")
            .transform("hold", Types.STRING, new Hold()).uid("hold")
            .sinkTo(sink).uid("out");
        job.execute();
    }
}
