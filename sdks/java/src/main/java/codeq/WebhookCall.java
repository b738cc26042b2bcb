package codeq;

import java.nio.charset.StandardCharsets;
import java.security.GeneralSecurityException;
import java.security.MessageDigest;
import java.time.Duration;
import java.time.Instant;
import java.util.Arrays;
import java.util.Base64;
import java.util.function.Function;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;

/**
 * Tells the {@link NewTask#webhook} of a task that the task has ended.
 *
 * @param id the same for all tries of a call; ignore an id that the program has processed
 * @param taskId the id of the task
 * @param queue the queue of the task
 * @param state the state in which the task has ended
 * @param result the result as JSON text
 * @param error why the task failed, or an empty text
 * @param attempts the number of attempts
 */
public record WebhookCall(String id, String taskId, String queue, TaskState state, Json.Raw result, String error, int attempts) {
    /** The code of the exception for a request that is not signed with the secret, or is too old. */
    public static final String INVALID_SIGNATURE = "invalid_signature";
    /** Limits the difference between the time of a call and the receiver's clock. */
    private static final Duration AGE = Duration.ofMinutes(5);

    private record Body(String taskId, String eventType, String state, Json.Raw result, String error, int attempts) {}

    /**
     * Checks that a request is signed with the server's {@code webhook.hmacSecret} and at most 5 minutes old, and
     * returns its content.
     *
     * @param header returns the value of a header of the request, or null
     * @throws CodeqException with the code {@link #INVALID_SIGNATURE} otherwise
     */
    public static WebhookCall read(Function<String, String> header, byte[] body, String secret) {
        if (secret == null || secret.isEmpty()) {
            throw CodeqException.invalid("the secret of the webhook is empty");
        }
        var id = header.apply("webhook-id");
        var stamp = String.valueOf(header.apply("webhook-timestamp"));
        if (!stamp.matches("[0-9]{1,18}") || Math.abs(Instant.now().getEpochSecond() - Long.parseLong(stamp)) > AGE.toSeconds()) {
            throw new CodeqException(INVALID_SIGNATURE, "the time of the webhook call is not within 5 minutes of this clock", true, null);
        }
        var expected = bytes(signature(secret, id + "." + stamp + ".", body));
        var found = String.valueOf(header.apply("webhook-signature")).split(" ");
        if (Arrays.stream(found).noneMatch(signature -> MessageDigest.isEqual(bytes(signature), expected))) {
            throw new CodeqException(INVALID_SIGNATURE, "the webhook call is not signed with this secret", true, null);
        }
        var call = StandardJson.INSTANCE.read(new String(body, StandardCharsets.UTF_8), Body.class);
        return new WebhookCall(
                id, call.taskId(), call.eventType(), TaskState.of(call.state()), call.result(), call.error(), call.attempts());
    }

    /** Signs a call as Standard Webhooks specifies. */
    static String signature(String secret, String prefix, byte[] body) {
        try {
            var mac = Mac.getInstance("HmacSHA256");
            mac.init(new SecretKeySpec(key(secret), mac.getAlgorithm()));
            mac.update(bytes(prefix));
            return "v1," + Base64.getEncoder().encodeToString(mac.doFinal(body));
        } catch (GeneralSecurityException impossible) {
            throw new IllegalStateException(impossible);
        }
    }

    private static byte[] key(String secret) {
        boolean isEncoded = secret.matches("whsec_[A-Za-z0-9+/]+={0,2}") && (secret.length() - "whsec_".length()) % 4 == 0;
        return isEncoded ? Base64.getDecoder().decode(secret.substring("whsec_".length())) : bytes(secret);
    }

    private static byte[] bytes(String text) {
        return text.getBytes(StandardCharsets.UTF_8);
    }
}
