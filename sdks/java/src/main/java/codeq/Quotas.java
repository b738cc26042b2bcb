package codeq;

import java.util.List;

/** The limits of the live tasks of tenants, and of their running ones; see {@link Codeq#quotas}. */
public final class Quotas {
    private final Codeq codeq;

    /**
     * The quota of a tenant. For a component that is null, the default for all tenants applies.
     *
     * @param maxTasks the maximum number of live tasks
     * @param maxBytes the maximum size of their payloads together
     */
    public record Quota(Long maxTasks, Long maxBytes) {}

    /**
     * What the live tasks of a tenant occupy. {@code maxTasks} and {@code maxBytes} are the quota in force, or null for
     * no limit. {@code own} is the quota that was set for this tenant.
     */
    public record Usage(long tasks, long bytes, Long maxTasks, Long maxBytes, Quota own, List<ShardUsage> shards) {}

    /** The same figures for one shard. It refuses tasks when it has reached its part of the quota. */
    public record ShardUsage(int shard, long tasks, long bytes, Long maxTasks, Long maxBytes) {}

    /**
     * The limits of all queues of a tenant together. A component that is null sets no limit.
     *
     * @param maxInFlight the maximum number of leased tasks
     * @param claimsPerMinute how many tasks can start in a minute
     * @param claimIntervalSeconds the average time between two starts, instead of {@code claimsPerMinute}
     * @param claimBurst how many tasks can start at once after a quiet time; each of the two rates needs it
     */
    public record Limits(Integer maxInFlight, Integer claimsPerMinute, Integer claimIntervalSeconds, Integer claimBurst) {}

    Quotas(Codeq codeq) {
        this.codeq = codeq;
    }

    private static String path(String tenant) {
        return "/v1/codeq/tenants" + Call.segment(tenant);
    }

    /** Returns the quota of a tenant and its usage. The token needs the cluster role {@code viewer}. */
    public Usage get(String tenant) {
        return codeq.send(Call.get(path(tenant) + "/quota"), Usage.class);
    }

    /**
     * Replaces the quota of a tenant, or with the name {@code *} the default for all. Beyond its quota, a tenant's new
     * tasks fail with {@link CodeqException#QUOTA_EXCEEDED}. The token needs the cluster role {@code operator}.
     */
    public void set(String tenant, Quota quota) {
        var body = Wire.object("maxTasks", quota.maxTasks(), "maxBytes", quota.maxBytes());
        codeq.send(Call.write("PUT", path(tenant) + "/quota", body), Json.Raw.class);
    }

    /** Returns the limits of a tenant. The token needs the cluster role {@code viewer}. */
    public Limits limits(String tenant) {
        return codeq.send(Call.get(path(tenant)), Limits.class);
    }

    /** Replaces the limits of a tenant. The token needs the cluster role {@code operator}. */
    public void setLimits(String tenant, Limits limits) {
        var body = Wire.object(
                "maxInFlight", limits.maxInFlight(), "claimsPerMinute", limits.claimsPerMinute(),
                "claimIntervalSeconds", limits.claimIntervalSeconds(), "claimBurst", limits.claimBurst());
        codeq.send(Call.write("PUT", path(tenant), body), Json.Raw.class);
    }
}
