/** Webhooks: the calls with which the server sends results to a URL. */
import { createHmac, timingSafeEqual } from "node:crypto";

import { checkDate } from "../checks.js";
import { CodeqError } from "../errors.js";
import { parse } from "../json.js";
import { pathOf, type Routes } from "./routes.js";

/** A result that its webhook has not accepted yet. */
export interface Delivery {
  taskId: string;
  /** The name of the queue. */
  command: string;
  webhook: string;
  webhookId: string;
  /** `FAILED` if the server has given up. */
  state: "PENDING" | "FAILED";
  tries: number;
  error?: string;
  endedAt: string;
}

/** Selects the results that are sent again. */
export interface DeliveryFilter {
  queue?: string;
  /** Default: `FAILED`. */
  state?: Delivery["state"];
  urlPrefix?: string;
  finishedAfter?: Date;
  finishedBefore?: Date;
}

/** The body of a call. */
export interface WebhookBody {
  taskId: string;
  /** The name of the queue. */
  eventType: string;
  tenantId: string;
  state: "COMPLETED" | "FAILED" | "DEAD" | "CANCELLED";
  result: unknown;
  error: string;
  attempts: number;
  completedAt: string;
}

export interface VerifyOptions {
  /** The secret of the tenant, or the server's setting `webhook.hmacSecret`. */
  secret: string;
  /** The headers of the call, as `node:http` or `fetch` has them. */
  headers: Readonly<Record<string, string | string[] | undefined>> | { get(name: string): string | null };
  /** The greatest age of a call. Default: 300 000. */
  toleranceMs?: number;
  /** As the option of the client. */
  bigints?: boolean;
}

export class Webhooks {
  readonly #routes: Routes;

  /** @internal */
  constructor(routes: Routes) {
    this.#routes = routes;
  }

  /** Yields the results that wait for their webhook, or whose calls have failed. */
  list({ queue, ...filter }: { queue?: string; state?: Delivery["state"] } = {}): AsyncGenerator<Delivery, void> {
    return this.#routes.pages(pathOf("webhooks"), "webhooks", { command: queue, ...filter });
  }

  /** Sends the result of an ended task to its webhook again. */
  redeliver(taskId: string): Promise<Delivery> {
    return this.#routes.act(pathOf("tasks", taskId, "redeliver"));
  }

  /** Sends the results that meet all conditions again, and returns their number. */
  async redeliverMany({ queue, ...filter }: DeliveryFilter = {}): Promise<number> {
    for (const [name, value] of Object.entries(filter)) if (value instanceof Date) checkDate(name, value);
    return (await this.#routes.act<{ redelivered: number }>(pathOf("webhooks", "redeliver"), { command: queue, ...filter })).redelivered;
  }
}

/** Checks the signature and the age of a call, and returns its body. `body` must be the bytes that have arrived. */
export function verifyWebhook(body: string | Uint8Array, options: VerifyOptions): WebhookBody {
  const { secret, headers, toleranceMs = 300_000, bigints = false } = options;
  if (!secret) throw new CodeqError("invalid_field", "the secret is empty", { field: "secret" });
  const header = (name: string): string =>
    (typeof headers.get === "function" ? headers.get(name) : (headers as Record<string, string | undefined>)[name]) ?? "";
  const timestamp = header("webhook-timestamp");
  const key = secret.startsWith("whsec_") ? Buffer.from(secret.slice("whsec_".length), "base64") : secret;
  const digest = createHmac("sha256", key).update(`${header("webhook-id")}.${timestamp}.`).update(body).digest("base64");
  const expected = Buffer.from(`v1,${digest}`);
  const signatures = header("webhook-signature").split(" ").map((signature) => Buffer.from(signature));
  if (!signatures.some((signature) => signature.length === expected.length && timingSafeEqual(signature, expected))) {
    throw new CodeqError("invalid_signature", "the call has no signature of this secret");
  }
  if (!(Math.abs(Date.now() - Number(timestamp) * 1000) <= toleranceMs)) {
    throw new CodeqError("invalid_signature", `the time of the call differs from this clock by more than ${toleranceMs} ms`);
  }
  return parse(Buffer.from(body).toString(), bigints) as WebhookBody;
}
