/** The types of the wire have the members of the server's OpenAPI document, at any depth. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

import type ts from "typescript";

import { readDeclarations } from "./declarations.js";
import { startServer } from "./server.js";

interface Schema extends Partial<Record<"allOf" | "anyOf" | "oneOf", Schema[]>> {
  $ref?: string;
  items?: Schema;
  properties?: Record<string, Schema>;
}

/** The schema of each type that is not a part of another one. */
const SCHEMAS = {
  Artifact: "Artifact",
  Batch: "Batch",
  BatchMember: "BatchMember",
  BatchResult: "BatchResult",
  DeadGroup: "DeadGroup",
  Declaration: "ScheduleDeclaration",
  Delivery: "Callback",
  HistoryEntry: "HistoryEntry",
  Operation: "Operation",
  Problem: "Problem",
  QueuePolicy: "TopicPolicy",
  QueueStats: "Queue",
  QuotaUsage: "QuotaUsage",
  Schedule: "Schedule",
  TaskLogs: "TaskLogs",
  TaskRecord: "Task",
  TenantLimits: "TenantLimits",
  WorkerInfo: "Worker",
};

/** The members of the document that the types do not name. */
const OMITTED = {
  BatchMember: ["payload", "payloadOmitted"],
  DeadGroup: ["errorSummary", "tenantId"],
  HistoryEntry: ["position"],
  Operation: ["commands", "request", "tenantId"],
  Problem: ["leader", "leaderId", "numbers", "operation", "retryAfterSeconds", "scope", "title", "type"],
  QueueStats: ["readyAges", "readyAgesEstimated", "series", "shard", "tenantId", "updatedAt", "waiters"],
  Schedule: ["version"],
  "TaskLogs.logs": ["position"],
  TaskRecord: [
    "cancelRequested", "deadLetterTopic", "errorSummary", "idempotencyKey", "idempotencyMode", "lastKnownLocation",
    "leaseUntil", "payloadBytes", "payloadEncoding", "payloadPreview", "result", "resultKey", "retry",
    "savedStateOmitted", "status", "tenantId", "updatedAt", "waiting",
  ],
};

test("the types have the members of the OpenAPI document", async (t) => {
  const server = await startServer();
  t.after(server.stop);
  const response = await fetch(`${server.url}/openapi.json`);
  const { schemas } = ((await response.json()) as { components: { schemas: Record<string, Schema> } }).components;
  const files = ["index", "task", "errors"].map((name) => new URL(`../src/${name}.d.ts`, import.meta.url));
  const { checker, exports } = readDeclarations(files.map((file) => fileURLToPath(file)));
  const unknown: string[] = [];
  const omitted: Record<string, string[]> = {};

  function membersOf(schema: Schema = {}): [string, Schema][] {
    const { $ref, items, properties = {}, allOf = [], anyOf = [], oneOf = [] } = schema;
    const parts = [schemas[$ref?.split("/").pop() ?? ""], items, ...allOf, ...anyOf, ...oneOf];
    return [...Object.entries(properties), ...parts.flatMap((part) => (part ? membersOf(part) : []))];
  }

  function compare(path: string, given: ts.Type, schema: Schema | undefined): void {
    const type = given.getNonNullableType();
    const documented = new Map(membersOf(schema));
    for (const member of (type.getNumberIndexType() ?? type).getProperties()) {
      const [name, inner] = [`${path}.${member.name}`, documented.get(member.name)];
      if (!documented.delete(member.name)) unknown.push(name);
      else if (membersOf(inner).length > 0) compare(name, checker.getTypeOfSymbol(member), inner);
    }
    // The client passes the warnings of any answer to `onWarning`.
    documented.delete("warnings");
    if (documented.size > 0) omitted[path] = [...documented.keys()].sort();
  }

  for (const [name, schema] of Object.entries(SCHEMAS)) {
    compare(name, checker.getDeclaredTypeOfSymbol(exports.get(name)!), schemas[schema]);
  }
  assert.deepEqual({ unknown, omitted }, { unknown: [], omitted: OMITTED });
});
