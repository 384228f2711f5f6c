import org.apache.spark.sql.SparkSession;
import org.apache.spark.sql.streaming.Trigger;

/** Copies `in` to `out`, and to files in the working directory. It ends when either query fails. */
public class SparkCopy {
    public static void main(String[] args) throws Exception {
        var spark = SparkSession.builder().master("local[2]").config("spark.ui.enabled", false).getOrCreate();
        var in = spark.readStream().format("kafka").option("kafka.bootstrap.servers", args[0]).option("subscribe", "in")
            .option("kafka.isolation.level", "read_committed").option("startingOffsets", "earliest").load();
        in.select("key", "value", "partition").writeStream().format("kafka").option("kafka.bootstrap.servers", args[0])
            .option("topic", "out").option("checkpointLocation", "to-kafka").trigger(Trigger.ProcessingTime(1000)).start();
        in.selectExpr("CAST(value AS STRING)").writeStream().format("text")
            .option("checkpointLocation", "to-files").trigger(Trigger.ProcessingTime(1000)).start("files");
        try {
            spark.streams().awaitAnyTermination();
        } catch (Exception failure) {
            failure.printStackTrace();
        }
        // The other query's threads would keep the JVM alive.
        Runtime.getRuntime().halt(1);
    }
}
