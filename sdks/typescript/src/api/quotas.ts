/** The quotas and limits of tenants: how much their live tasks may occupy, and how many may run. They need a role of the cluster. */
import { checkNames, checkNamesStrictly, checkNumber } from "../checks.js";
import { pathOf, type Routes } from "./routes.js";

/** For an absent member, the default for all tenants applies. */
export interface Quota {
  maxTasks?: number;
  /** Limit for the bytes of all payloads together. */
  maxBytes?: number;
}

/** What the tasks of a tenant occupy, and the quota in force. */
export interface QuotaUsage extends Quota {
  tasks: number;
  bytes: number;
  /** The quota that was set for this tenant. */
  own: Quota;
  /** A shard refuses tasks when it has reached its part of the quota. */
  shards: (Quota & { shard: number; tasks: number; bytes: number })[];
}

/** Limits for the running tasks of all queues of a tenant together. An absent member means no limit. */
export interface TenantLimits {
  maxInFlight?: number;
  claimsPerMinute?: number;
  /** Instead of `claimsPerMinute`, for slow rates: one start in this time on average. */
  claimIntervalSeconds?: number;
  claimBurst?: number;
}

export class Quotas {
  readonly #routes: Routes;

  /** @internal */
  constructor(routes: Routes) {
    this.#routes = routes;
  }

  get(tenant: string): Promise<QuotaUsage> {
    return this.#routes.get(pathOf("tenants", tenant, "quota"));
  }

  /** Replaces the quota of a tenant, or with the name `*` the default for all. `{}` removes it. */
  async set(tenant: string, quota: Quota): Promise<Quota> {
    const { maxTasks, maxBytes } = quota;
    checkNamesStrictly(quota, { maxTasks, maxBytes }, { tasks: "maxTasks", bytes: "maxBytes" });
    // JSON would turn `NaN` and `Infinity` into `null`, which removes the limit.
    checkNumber("maxTasks", maxTasks, 1, Number.MAX_VALUE);
    checkNumber("maxBytes", maxBytes, 1, Number.MAX_VALUE);
    return this.#routes.set("PUT", pathOf("tenants", tenant, "quota"), { maxTasks, maxBytes });
  }

  limits(tenant: string): Promise<TenantLimits> {
    return this.#routes.get(pathOf("tenants", tenant));
  }

  /** Replaces the limits of a tenant. `{}` removes them. */
  async setLimits(tenant: string, limits: TenantLimits): Promise<TenantLimits> {
    const { maxInFlight, claimsPerMinute, claimIntervalSeconds, claimBurst } = limits;
    const body = { maxInFlight, claimsPerMinute, claimIntervalSeconds, claimBurst };
    checkNames(limits, body);
    for (const [field, value] of Object.entries(body)) checkNumber(field, value, 1, Number.MAX_VALUE);
    return this.#routes.set("PUT", pathOf("tenants", tenant), body);
  }
}
