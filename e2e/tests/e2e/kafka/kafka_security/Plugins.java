import java.util.Base64;
import java.util.List;
import java.util.Map;
import java.util.Set;
import javax.security.auth.callback.Callback;
import javax.security.auth.callback.UnsupportedCallbackException;
import org.apache.kafka.common.errors.PolicyViolationException;
import org.apache.kafka.common.security.oauthbearer.*;
import org.apache.kafka.common.security.oauthbearer.internals.secured.BasicOAuthBearerToken;
import org.apache.kafka.common.security.oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler;
import org.apache.kafka.server.policy.*;

/** Imitates the restrictions of managed Kafka services. */
public class Plugins {
    /** The prefix of a topic selects the forbidden settings. */
    public static class Policy implements CreateTopicPolicy, AlterConfigPolicy {
        static final Map<String, List<String>> FORBIDDEN = Map.of(
            "serverless", List.of("min.insync.replicas", "unclean.leader.election.enable", "segment.bytes"),
            "company", List.of("unclean.leader.election.enable"),
            "capped", List.of("retention.bytes"),
            "expiring", List.of("unclean.leader.election.enable", "retention.ms"));

        public void validate(CreateTopicPolicy.RequestMetadata request) {
            check(request.topic(), request.configs());
            if (request.topic().startsWith("company.") && !request.configs().containsKey("min.insync.replicas")) {
                throw new PolicyViolationException("policy 7 requires min.insync.replicas");
            }
        }

        public void validate(AlterConfigPolicy.RequestMetadata request) {
            check(request.resource().name(), request.configs());
        }

        static void check(String topic, Map<String, String> settings) {
            for (String key : FORBIDDEN.getOrDefault(topic.split("[.]")[0], List.of())) {
                if (settings.containsKey(key)) throw new PolicyViolationException("policy 7 forbids " + key);
            }
        }

        public void configure(Map<String, ?> settings) {}

        public void close() {}
    }

    /** Requires the SASL extensions of Confluent Cloud. */
    public static class Extensions extends OAuthBearerUnsecuredValidatorCallbackHandler {
        public void handle(Callback[] callbacks) throws UnsupportedCallbackException {
            if (!(callbacks[0] instanceof OAuthBearerExtensionsValidatorCallback login)) {
                super.handle(callbacks);
            } else if (!login.inputExtensions().map().equals(Map.of("logicalCluster", "lkc-1", "identityPoolId", "p"))) {
                login.error("logicalCluster", "is missing");
            }
        }
    }

    /** Checks the format and the key ID of an MSK token. A unit test checks the signature. */
    public static class Iam extends OAuthBearerUnsecuredValidatorCallbackHandler {
        public void handle(Callback[] callbacks) {
            if (!(callbacks[0] instanceof OAuthBearerValidatorCallback login)) return;
            String url = new String(Base64.getUrlDecoder().decode(login.tokenValue()));
            long now = System.currentTimeMillis();
            if (url.matches("https://kafka.eu-west-1.*Credential=KNOWN%2F.*Signature=[0-9a-f]{64}&User-Agent=.+")) {
                login.token(new BasicOAuthBearerToken(login.tokenValue(), Set.of(), now + 900_000, "iam", now));
            } else {
                login.error("invalid_token", null, null);
            }
        }
    }
}
