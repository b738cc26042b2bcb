/** Quotas: how much the delayed, ready and leased tasks of a tenant may occupy. They need a role of the cluster. */
import { checkNames, checkNumber } from "../checks.js";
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
    checkNames(quota, { maxTasks, maxBytes }, { tasks: "maxTasks", bytes: "maxBytes" });
    // JSON would turn `NaN` and `Infinity` into `null`, which removes the limit.
    checkNumber("maxTasks", maxTasks, 1, Number.MAX_VALUE);
    checkNumber("maxBytes", maxBytes, 1, Number.MAX_VALUE);
    return this.#routes.set("PUT", pathOf("tenants", tenant, "quota"), { maxTasks, maxBytes });
  }
}
