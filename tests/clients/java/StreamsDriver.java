import java.io.ByteArrayOutputStream;
import java.io.PrintStream;
import java.time.Duration;
import org.apache.kafka.streams.tests.SmokeTestDriver;

/**
 * The driver of Kafka's StreamsSmokeTest, with the same load and the same checks. Its argument is the bootstrap address.
 *
 * <p>Before it compares any result, Kafka's driver waits for open transactions: it reads each high watermark, then the last stable
 * offset, and gives up if the second is larger. A commit between the two reads makes it so on any broker. That wait goes on here.
 */
public class StreamsDriver {
    private static final int KEYS = 20;
    private static final int RECORDS_PER_KEY = 1000;
    /** A last stable offset that stays beyond the high watermark still fails. */
    private static final int WAITS_MAX = 30;

    public static void main(String[] arguments) {
        var inputs = SmokeTestDriver.generate(arguments[0], KEYS, RECORDS_PER_KEY, Duration.ofSeconds(90));
        var out = System.out;
        for (int waits = 1; ; waits++) {
            var said = new ByteArrayOutputStream();
            System.setOut(new PrintStream(said, true));
            var verdict = SmokeTestDriver.verify(arguments[0], inputs, RECORDS_PER_KEY, true);
            if (waits == WAITS_MAX || !verdict.result().contains("is larger than topic endOffset")) {
                out.print(said);
                out.flush();
                return;
            }
        }
    }
}
