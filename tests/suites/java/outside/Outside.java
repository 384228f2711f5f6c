package outside;

import java.io.BufferedReader;
import java.io.File;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import org.opentest4j.TestAbortedException;

/** A cluster outside this JVM. `tests.suites.runner.outside` starts it and ends with this object, or with this JVM. */
public final class Outside {
    private final List<String> command;
    private final Set<Integer> down = new TreeSet<>();
    private Process process;
    private BufferedReader answers;
    private String bootstrap;

    /** Settings by Kafka's names, for all brokers and for single ones. */
    public Outside(int brokers, Map<String, String> settings, Map<Integer, Map<String, String>> ofBroker) {
        command = new ArrayList<>(List.of("python3", "-m", "tests.suites.runner.outside", System.getProperty("outside.peer"),
            System.getProperty("outside.folder"), String.valueOf(brokers)));
        settings.forEach((name, value) -> command.add(name + "=" + value));
        ofBroker.forEach((id, own) -> own.forEach((name, value) -> command.add(id + ":" + name + "=" + value)));
    }

    public void start() {
        try {
            ProcessBuilder builder = new ProcessBuilder(command);
            builder.redirectError(ProcessBuilder.Redirect.appendTo(new File(System.getProperty("outside.folder") + ".log")));
            process = builder.start();
            answers = process.inputReader();
            String line = answers.readLine();
            if (line == null || !line.startsWith("ready ")) throw new IllegalStateException("no cluster: " + command);
            bootstrap = line.substring("ready ".length());
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    /** Addresses by broker id, from 0. */
    public String bootstrap() {
        if (bootstrap == null) throw new IllegalStateException("not started");
        return bootstrap;
    }

    public int port(int broker) {
        String address = bootstrap().split(",")[broker];
        return Integer.parseInt(address.substring(address.lastIndexOf(':') + 1));
    }

    public void stopBroker(int broker) {
        tell("stop " + broker);
        down.add(broker);
    }

    public void startBroker(int broker) {
        tell("start " + broker);
        down.remove(broker);
    }

    public boolean isDown(int broker) {
        return down.contains(broker);
    }

    private void tell(String words) {
        try {
            process.outputWriter().write(words + "\n");
            process.outputWriter().flush();
            if (!"done".equals(answers.readLine())) throw new IllegalStateException("failed: " + words);
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    public void stop() {
        if (process == null) return;
        try {
            process.outputWriter().close();
            process.waitFor();
            process = null;
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    /** For a test that looks into the broker's own process. */
    public static RuntimeException skip(String why) {
        return new TestAbortedException("outside: " + why);
    }
}
