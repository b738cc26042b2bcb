/**
 * The rules for requests that every server has, whatever its settings, and that the client does not check itself. The test mode
 * refuses with them, and `test/test-server.test.ts` compares them with the real server. The checks throw a `CodeqError`.
 */
import { CodeqError } from "./errors.js";

/** A new task in a request. */
export interface TaskBody {
  command: string;
  idempotencyKey?: string | null;
  idempotencyMode?: string | null;
  orderingKey?: string | null;
  fairnessKey?: string | null;
  webhook?: string | null;
  labels?: unknown;
  runAt?: string;
  delaySeconds?: number;
  expiresAt?: string;
  expiresInSeconds?: number;
  attemptTimeoutSeconds?: number;
  retry?: { policy?: string | null; baseSeconds?: number; maxSeconds?: number };
}

/** A new batch, or the tasks that a request adds to one. */
interface TasksBody {
  tasks?: readonly object[];
  callbacks?: object;
  labels?: unknown;
}

const DAY_SECONDS = 86_400;
const MODES = ["window", "untilEnded", "replace", "debounce"];
const POLICIES = ["fixed", "linear", "exponential", "exp_equal_jitter", "exp_full_jitter"];
const WEBHOOK = /^https?:\/\/[^/?#\\@ \p{Cc}]+([/?#\\][^ \p{Cc}]*)?$/u;

export function checkBatch({ tasks = [], callbacks = {}, labels }: TasksBody): void {
  checkLabels(labels, "");
  const listed = tasks.map((task, place) => [`tasks[${place}].`, task]);
  const called = Object.entries(callbacks).map(([when, task]: [string, object]) => [`callbacks.${when}.`, task]);
  for (const [prefix, task] of [...listed, ...called] as [string, TaskBody][]) {
    checkTask(task, prefix);
    check(!task.idempotencyKey, `${prefix}idempotencyKey`, "be omitted: a batch creates each of its tasks once");
  }
}

/** `prefix` is the path of the task in its request. */
export function checkTask(task: TaskBody, prefix = ""): void {
  const own = (condition: boolean, field: string, rule: string, code?: string): void => { check(condition, prefix + field, rule, code); };
  const { command, webhook, idempotencyMode: mode, orderingKey, attemptTimeoutSeconds = 1 } = task;
  const key = task.idempotencyKey ?? "";
  const nameRule = "have 1 to 128 characters from A-Z, a-z, 0-9, '.', '_', ':' and '-'";
  own(/^[A-Za-z0-9._:-]{1,128}$/.test(command), "command", nameRule, "invalid_command");
  if (webhook) {
    const rule = "be an http or https URL with a host, without user information, and at most 2048 bytes long";
    own(WEBHOOK.test(webhook) && URL.canParse(webhook) && Buffer.byteLength(webhook) <= 2048, "webhook", rule, "invalid_webhook_url");
  }
  own(Buffer.byteLength(key) <= 256, "idempotencyKey", "have at most 256 bytes", "invalid_idempotency_key");
  if (mode) {
    own(MODES.includes(mode), "idempotencyMode", `be one of ${MODES.join(", ")}`);
    own(mode === "window" || key.trim() !== "", "idempotencyMode", "have an idempotencyKey");
  }
  own(mode !== "debounce" || !orderingKey || orderingKey === key, "orderingKey", "be omitted: a debounced task is ordered by its key");
  for (const field of ["orderingKey", "fairnessKey"] as const) {
    own(isShortText(task[field] ?? ""), field, "have at most 128 bytes and no control characters");
  }
  own(attemptTimeoutSeconds <= 30 * DAY_SECONDS, "attemptTimeoutSeconds", "be between 1 second and 30 days");
  checkExpiry(task, prefix);
  checkBackoff(task, prefix);
  checkLabels(task.labels, prefix);
}

function checkExpiry({ runAt, delaySeconds = 0, expiresAt, expiresInSeconds }: TaskBody, prefix: string): void {
  const fromNow = (time: string): number => (Date.parse(time) - Date.now()) / 1000;
  const expiry = expiresAt === undefined ? expiresInSeconds : fromNow(expiresAt);
  if (expiry === undefined) return;
  const start = Math.max(runAt === undefined ? delaySeconds : fromNow(runAt), 0);
  const field = prefix + (expiresAt === undefined ? "expiresInSeconds" : "expiresAt");
  check(expiry > start && expiry <= 3_650 * DAY_SECONDS, field, "be after the task becomes ready, and within ten years");
}

function checkBackoff({ retry }: TaskBody, prefix: string): void {
  const { policy, baseSeconds = 0, maxSeconds = 0 } = retry ?? {};
  const most = 7 * DAY_SECONDS;
  check(!policy || POLICIES.includes(policy), `${prefix}retry.policy`, `be one of ${POLICIES.join(", ")}`);
  check(baseSeconds <= most, `${prefix}retry.baseSeconds`, `be at most ${most} seconds`);
  const isMaxValid = maxSeconds === 0 || (maxSeconds >= baseSeconds && maxSeconds <= most);
  check(isMaxValid, `${prefix}retry.maxSeconds`, `be 0, or between ${baseSeconds} and ${most} seconds`);
}

function checkLabels(labels: unknown, prefix: string): void {
  if (labels === undefined || labels === null) return;
  const entries = Object.entries(labels);
  const areValid = entries.every(([name, value]) => /^[A-Za-z0-9._/-]{1,128}$/.test(name) && value !== "" && isShortText(value));
  const rule = "have at most 16 names of 1 to 128 letters, digits and . _ - /, each with a string of 1 to 128 bytes";
  check(typeof labels === "object" && !Array.isArray(labels) && areValid && entries.length <= 16, `${prefix}labels`, rule);
}

function isShortText(value: unknown): boolean {
  return typeof value === "string" && Buffer.byteLength(value) <= 128 && !/\p{Cc}/u.test(value);
}

function check(condition: boolean, field: string, rule: string, code = "invalid_field"): void {
  if (!condition) throw new CodeqError(code, `${field} must ${rule}`, { status: 400, field });
}
