package codeq;

import java.util.List;

/** The limits of the delayed, ready and leased tasks of tenants; see {@link Codeq#quotas}. */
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

    Quotas(Codeq codeq) {
        this.codeq = codeq;
    }

    private static String path(String tenant) {
        return "/v1/codeq/tenants" + Call.segment(tenant) + "/quota";
    }

    /** Returns the quota of a tenant and its usage. The token needs the cluster role {@code viewer}. */
    public Usage get(String tenant) {
        return codeq.send(Call.get(path(tenant)), Usage.class);
    }

    /**
     * Replaces the quota of a tenant, or with the name {@code *} the default for all. Beyond its quota, a tenant's new
     * tasks fail with {@link CodeqException#QUOTA_EXCEEDED}. The token needs the cluster role {@code operator}.
     */
    public void set(String tenant, Quota quota) {
        var body = Wire.object("maxTasks", quota.maxTasks(), "maxBytes", quota.maxBytes());
        codeq.send(Call.write("PUT", path(tenant), body), Json.Raw.class);
    }
}
