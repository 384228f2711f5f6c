import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.net.InetAddress;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.acl.AccessControlEntryFilter;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.acl.AclOperation;
import org.apache.kafka.common.acl.AclPermissionType;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.common.metrics.internals.PluginMetricsImpl;
import org.apache.kafka.common.resource.PatternType;
import org.apache.kafka.common.resource.ResourcePattern;
import org.apache.kafka.common.resource.ResourcePatternFilter;
import org.apache.kafka.common.resource.ResourceType;
import org.apache.kafka.common.security.auth.KafkaPrincipal;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import org.apache.kafka.metadata.authorizer.StandardAcl;
import org.apache.kafka.metadata.authorizer.StandardAuthorizer;
import org.apache.kafka.server.authorizer.Action;
import org.apache.kafka.server.authorizer.AuthorizableRequestContext;
import org.apache.kafka.server.authorizer.AuthorizationResult;

/**
 * Kafka's StandardAuthorizer as an oracle. Each line of the input is one of these, with Kafka's numbers, and `-` for any:
 *
 * <pre>
 * new SUPER_USERS ALLOW_EVERYONE_IF_NO_ACL_FOUND
 * acl TYPE NAME PATTERN_TYPE PRINCIPAL HOST OPERATION PERMISSION
 * decide USER ADDRESS OPERATION TYPE NAME                             prints true or false
 * some USER ADDRESS OPERATION TYPE                                    prints true or false
 * filter TYPE NAME PATTERN_TYPE PRINCIPAL HOST OPERATION PERMISSION   prints 1 or 0 for each ACL
 * </pre>
 */
public class AuthorizerOracle {
    record Context(KafkaPrincipal principal, InetAddress clientAddress, String listenerName, SecurityProtocol securityProtocol,
        int requestType, int requestVersion, String clientId, int correlationId) implements AuthorizableRequestContext {
        Context(String user, String address) throws Exception {
            this(new KafkaPrincipal("User", user), InetAddress.getByName(address), "L", SecurityProtocol.PLAINTEXT, 0, 0, "", 0);
        }
    }

    private final StandardAuthorizer authorizer = new StandardAuthorizer();
    private final List<StandardAcl> acls = new ArrayList<>();

    AuthorizerOracle(String superUsers, String allowsUnnamed) {
        authorizer.configure(Map.of("super.users", superUsers, "allow.everyone.if.no.acl.found", allowsUnnamed));
        authorizer.withPluginMetrics(new PluginMetricsImpl(new Metrics(), Map.of()));
        authorizer.completeInitialLoad();
    }

    public static void main(String[] arguments) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        var output = new StringBuilder();
        AuthorizerOracle oracle = null;
        for (String line; (line = input.readLine()) != null;) {
            String[] words = line.split(" ", -1);
            switch (words[0]) {
                case "new" -> oracle = new AuthorizerOracle(words[1], words[2]);
                case "acl" -> oracle.add(words);
                case "decide" -> output.append(oracle.decide(words)).append('\n');
                case "some" -> output.append(oracle.allowsSome(words)).append('\n');
                case "filter" -> output.append(oracle.select(words)).append('\n');
                default -> throw new IllegalArgumentException(line);
            }
        }
        System.out.print(output);
    }

    void add(String[] words) {
        var acl = new StandardAcl(ResourceType.fromCode(code(words[1])), words[2], PatternType.fromCode(code(words[3])), words[4],
            words[5], AclOperation.fromCode(code(words[6])), AclPermissionType.fromCode(code(words[7])));
        acls.add(acl);
        authorizer.addAcl(new Uuid(1, acls.size()), acl);
    }

    boolean decide(String[] words) throws Exception {
        var resource = new ResourcePattern(ResourceType.fromCode(code(words[4])), words[5], PatternType.LITERAL);
        var action = new Action(AclOperation.fromCode(code(words[3])), resource, 1, false, false);
        return authorizer.authorize(new Context(words[1], words[2]), List.of(action)).get(0) == AuthorizationResult.ALLOWED;
    }

    boolean allowsSome(String[] words) throws Exception {
        var context = new Context(words[1], words[2]);
        var result = authorizer.authorizeByResourceType(context, AclOperation.fromCode(code(words[3])), ResourceType.fromCode(code(words[4])));
        return result == AuthorizationResult.ALLOWED;
    }

    String select(String[] words) {
        var filter = new AclBindingFilter(
            new ResourcePatternFilter(ResourceType.fromCode(code(words[1])), text(words[2]), PatternType.fromCode(code(words[3]))),
            new AccessControlEntryFilter(text(words[4]), text(words[5]), AclOperation.fromCode(code(words[6])),
                AclPermissionType.fromCode(code(words[7]))));
        var selected = new StringBuilder();
        acls.forEach(acl -> selected.append(filter.matches(acl.toBinding()) ? '1' : '0'));
        return selected.toString();
    }

    private static byte code(String word) {
        return word.equals("-") ? 1 : Byte.parseByte(word);
    }

    private static String text(String word) {
        return word.equals("-") ? null : word;
    }
}
