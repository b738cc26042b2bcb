package codeq;

import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.regex.Pattern;

/**
 * The rules of a real server that a {@link MemoryServer} applies to requests. Each static method returns the refusal for
 * the first broken rule, or null.
 */
final class MemoryRules {
    private static final int PAYLOAD_BYTES = 1 << 20;
    private static final int DAY_SECONDS = 86_400;
    private static final Pattern QUEUE = Pattern.compile("[A-Za-z0-9._:-]{1,128}");
    private static final Pattern LABEL = Pattern.compile("[A-Za-z0-9._/-]{1,128}");
    private static final Pattern WEBHOOK = Pattern.compile("(?i:https?)://[^/?#\\\\@ \\p{Cc}]+([/?#\\\\][^ \\p{Cc}]*)?");
    private static final List<String> POLICIES = List.of("fixed", "linear", "exponential", "exp_equal_jitter", "exp_full_jitter");

    /** The path of the checked object in its request. */
    private final String prefix;
    private MemoryReply refusal;

    private MemoryRules(String prefix) {
        this.prefix = prefix;
    }

    static MemoryReply ofTask(MemoryTask.Body task) {
        var rules = new MemoryRules("");
        rules.checkTask(task);
        return rules.refusal;
    }

    static MemoryReply ofBatchTask(MemoryTask.Body task, String prefix) {
        var rules = new MemoryRules(prefix);
        rules.check(task.idempotencyKey() == null, "idempotencyKey", "be omitted: a batch creates each of its tasks once");
        rules.checkTask(task);
        return rules.refusal;
    }

    static MemoryReply ofBatch(MemoryBatch.Options batch) {
        var rules = new MemoryRules("");
        rules.checkLabels(batch.labels());
        if (rules.refusal != null || batch.callbacks() == null) {
            return rules.refusal;
        }
        return batch.callbacks().entrySet().stream().map(each -> ofBatchTask(each.getValue(), "callbacks." + each.getKey() + "."))
                .filter(Objects::nonNull).findFirst().orElse(null);
    }

    static MemoryReply ofProgress(int percent) {
        var rules = new MemoryRules("");
        rules.check(percent >= 0 && percent <= 100, "progress", "be between 0 and 100");
        return rules.refusal;
    }

    private void checkTask(MemoryTask.Body task) {
        check(QUEUE.matcher(task.command()).matches(), 400, "invalid_command", "command",
                "have 1 to 128 letters, digits and . _ : -; invalid queue name \"" + task.command() + "\"");
        check(bytes(task.payload().text()) <= PAYLOAD_BYTES, 413, CodeqException.PAYLOAD_TOO_LARGE, "payload",
                "have at most " + PAYLOAD_BYTES + " bytes");
        check(bytes(task.webhook()) == 0 || bytes(task.webhook()) <= 2048 && WEBHOOK.matcher(task.webhook()).matches(),
                400, "invalid_webhook_url", "webhook",
                "be an http or https URL with a host, without user information, and at most 2048 bytes long");
        var limit = task.attemptTimeoutSeconds();
        check(limit == null || limit >= 1 && limit <= 30 * DAY_SECONDS, "attemptTimeoutSeconds", "be between 1 second and 30 days");
        checkKeys(task);
        checkExpiry(task);
        checkBackoff(task.retry());
        checkLabels(task.labels());
    }

    private void checkKeys(MemoryTask.Body task) {
        var key = Objects.requireNonNullElse(task.idempotencyKey(), "");
        check(bytes(key) <= 256, 400, "invalid_idempotency_key", "idempotencyKey", "have at most 256 bytes");
        check(task.idempotencyMode() == null || task.idempotencyMode().equals(NewTask.KeyMode.WINDOW.text) || !key.isBlank(),
                "idempotencyMode", "have an idempotencyKey");
        check(!task.isDebounced() || bytes(task.orderingKey()) == 0 || task.orderingKey().equals(key),
                "orderingKey", "be omitted: a debounced task is ordered by its idempotencyKey");
        var shortText = "have at most 128 bytes and no control characters";
        check(isShortText(task.orderingKey()), "orderingKey", shortText);
        check(isShortText(task.fairnessKey()), "fairnessKey", shortText);
    }

    private void checkExpiry(MemoryTask.Body task) {
        if (task.expiresAt() != null || task.expiresInSeconds() != null) {
            double expiry = task.expiresAt() == null ? task.expiresInSeconds() : secondsUntil(task.expiresAt());
            double start = task.runAt() == null ? task.delaySeconds() : Math.max(secondsUntil(task.runAt()), 0);
            check(expiry > start && expiry <= 3650 * DAY_SECONDS, task.expiresAt() == null ? "expiresInSeconds" : "expiresAt",
                    "be after the task becomes ready, and within ten years");
        }
    }

    private void checkBackoff(MemoryTask.Backoff retry) {
        if (retry != null) {
            int most = 7 * DAY_SECONDS;
            check(bytes(retry.policy()) == 0 || POLICIES.contains(retry.policy()), "retry.policy", "be one of " + POLICIES);
            check(retry.baseSeconds() >= 0 && retry.baseSeconds() <= most, "retry.baseSeconds", "be between 0 and 7 days");
            check(retry.maxSeconds() == 0 || retry.maxSeconds() >= retry.baseSeconds() && retry.maxSeconds() <= most,
                    "retry.maxSeconds", "be between baseSeconds and 7 days");
        }
    }

    private void checkLabels(Map<String, String> labels) {
        if (labels != null) {
            check(labels.size() <= 16, "labels", "have at most 16 members");
            labels.forEach((name, value) -> check(LABEL.matcher(name).matches() && bytes(value) > 0 && isShortText(value), "labels",
                    "have names of 1 to 128 letters, digits and . _ - /, and values of 1 to 128 bytes without control characters"));
        }
    }

    private void check(boolean holds, String field, String rule) {
        check(holds, 400, "invalid_field", field, rule);
    }

    private void check(boolean holds, int status, String code, String field, String rule) {
        if (!holds && refusal == null) {
            refusal = MemoryReply.refuse(status, code, prefix + field + " must " + rule);
            refusal.body().put("field", prefix + field);
        }
    }

    private static boolean isShortText(String text) {
        return text == null || bytes(text) <= 128 && text.chars().noneMatch(Character::isISOControl);
    }

    /** Returns 0 for null. */
    private static int bytes(String text) {
        return text == null ? 0 : text.getBytes(StandardCharsets.UTF_8).length;
    }

    private static double secondsUntil(Instant time) {
        return NewTask.seconds(Duration.between(Instant.now(), time));
    }
}
