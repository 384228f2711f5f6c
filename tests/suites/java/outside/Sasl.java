package outside;

import java.util.Map;
import java.util.TreeMap;
import org.apache.kafka.common.security.plain.PlainLoginModule;
import org.apache.kafka.common.security.scram.ScramLoginModule;
import org.apache.kafka.common.test.JaasUtils;
import org.apache.kafka.metadata.authorizer.StandardAuthorizer;

/** The users of tests with a SASL_PLAINTEXT listener. Semel takes no PLAIN without TLS, so there they log in by SCRAM. */
public final class Sasl {
    private static final boolean IS_SEMEL = "semel".equals(System.getProperty("outside.peer"));
    private static final String SCRAM = "SCRAM-SHA-256";
    private static final Map<String, String> PASSWORDS = Map.of(
        JaasUtils.KAFKA_PLAIN_ADMIN, JaasUtils.KAFKA_PLAIN_ADMIN_PASSWORD, JaasUtils.KAFKA_PLAIN_USER1, JaasUtils.KAFKA_PLAIN_USER1_PASSWORD);

    private Sasl() {}

    /** A test's settings, with those that such a cluster has besides. */
    public static Map<String, String> ofBroker(Map<String, String> given) {
        var settings = new TreeMap<>(given);
        settings.putIfAbsent("authorizer.class.name", StandardAuthorizer.class.getName());
        settings.putIfAbsent("super.users", "User:" + JaasUtils.KAFKA_PLAIN_ADMIN);
        settings.put("sasl.enabled.mechanisms", IS_SEMEL ? SCRAM : "PLAIN");
        if (IS_SEMEL) {
            PASSWORDS.forEach((user, password) -> settings.put("user:" + user, password));
            return settings;
        }
        var login = new StringBuilder("%s required username=\"%s\" password=\"%s\"".formatted(
            PlainLoginModule.class.getName(), JaasUtils.KAFKA_PLAIN_ADMIN, JaasUtils.KAFKA_PLAIN_ADMIN_PASSWORD));
        PASSWORDS.forEach((user, password) -> login.append(" user_%s=\"%s\"".formatted(user, password)));
        settings.put("listener.name.external.plain.sasl.jaas.config", login + ";");
        settings.put("listener.security.protocol.map", "EXTERNAL:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT");
        settings.put("sasl.mechanism.inter.broker.protocol", "PLAIN");
        // The broker is anonymous to its controller.
        settings.merge("super.users", ";User:ANONYMOUS", String::concat);
        return settings;
    }

    /** A client's settings for PLAIN, as the peer needs them. */
    public static Map<String, Object> ofClient(Map<String, Object> given) {
        var settings = new TreeMap<>(given);
        if (IS_SEMEL) {
            settings.put("sasl.mechanism", SCRAM);
            settings.compute("sasl.jaas.config",
                (name, login) -> login.toString().replace(PlainLoginModule.class.getName(), ScramLoginModule.class.getName()));
        }
        return settings;
    }
}
