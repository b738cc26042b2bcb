import { shownFailure } from "../src/failure";
import { plain, previewText, withLetters } from "../src/text";
import { TOKENS } from "./support/cluster.ts";
import { expect, open, run, test } from "./support/dashboard.ts";

/** As Python's `json.dumps` writes it. */
const PAYLOAD = String.raw`{"title": "\u0421\u0447\u0451\u0442 \ud83e\udd80", "file": "a\u202etxt.exe", "n": 12345678901234567890123, "note": "\u041e\u043f\u043b\u0430\u0442\u0430"}`;

/** Goal: only visible characters lose their escapes, and only colour codes are removed. */
test("letters and colour codes", () => {
  expect(withLetters(String.raw`["\u0421\uD83E\udd80\u003c", "\\\u00fc\ud83d\u00fc"]`)).toBe(
    '["С🦀<", "\\\\ü\\ud83dü"]',
  );
  for (const kept of [
    String.raw`\u001b\u007f\u009b\n\u2028 \u202e\u2066\u061c`,
    String.raw`\u200b\u200d\u00ad\u00a0\ufeff\ufe0f\u3164\u2800\ue000\udb40\udc41`,
    String.raw`\udd80\ud83e \u0022\u005c \\u0421`,
  ])
    expect(withLetters(kept)).toBe(kept);
  expect(withLetters('"a\u202eb ❤\ufe0f"')).toBe('"a\\u202eb ❤\ufe0f"');
  for (const cut of ["", "\\", "\\u04", "\\ud83e", "\\ud83e\\udd"]) expect(previewText(`"\\u0421${cut}`)).toBe('"С');
  expect(plain("\x1b[1;31m\x1b[KError:\x1b(B\x1b[m [0m\x1b[2J")).toBe("Error: [0m\\u001b[2J");
});

/** Goal: of the texts of a program, the most complete one remains. Different texts all remain. */
test("repeated texts of a failure", () => {
  const type = "exit status 1";
  const last = "the card was declined today";
  const whole = "charging\r\n".repeat(9) + last;
  const logged = `${"09:00:00.000 charging\n".repeat(9)}09:00:01.000 ${last}\n`;
  const cut = `ch\n... 88 bytes are missing ...\n${last}`;
  const shown = (output: string, stack: string, log: string): string[] =>
    Object.values({ ...shownFailure({ type, message: `${type}: ${output}`, stack, log }) }).slice(1);
  expect(shown(last, whole, logged)).toEqual(["", "", logged]);
  expect(shown(last, cut, logged)).toEqual(["", "", logged]);
  expect(shown(last, whole, cut)).toEqual(["", whole, ""]);
  expect(shown("a", "b", "c")).toEqual([`${type}: a`, "b", "c"]);
  expect(shown("a", "", "")).toEqual([`${type}: a`, "", ""]);
});

/** Goal: a user reads the payload and the coloured output of a failed program, and the output appears once. */
test("a failed program is readable @quick", async ({ dashboard, cluster }) => {
  const server = `--endpoints ${cluster.url}`;
  const id = (await run(`codeq task create test.text '${PAYLOAD}' --max-attempts 1 --field id ${server}`)).trim();
  const program = String.raw`printf "\033[32mcharging\033[0m\n\033[1;31mError:\033[0m card declined\n" >&2; exit 1`;
  await run(
    `CODEQ_TOKEN=${TOKENS.worker("sync-1")} "$PROGRAM" worker run test.text --tasks 1 ${server} -- sh -c '${program}'`,
  );

  await open(dashboard, cluster.url, `tasks/${id}`, "test.text");
  const payload = dashboard.getByRole("group", { name: "Payload", exact: true });
  await expect(payload).toContainText(/"Счёт 🦀".*"a\\u202etxt.exe".*12345678901234567890123/s);
  await expect(dashboard.getByRole("group", { name: "Log" })).toHaveText(/^\S+ charging\n\S+ Error: card declined\n$/);
  expect((await dashboard.getByRole("main").innerText()).match(/card declined|\[0m/g)).toEqual(["card declined"]);
  await dashboard.getByRole("button", { name: "As sent", exact: true }).click();
  await expect(payload).toHaveText(PAYLOAD);

  await open(dashboard, cluster.url, "tasks?errorContains=Error:+card&payloadContains=счёт", "Tasks");
  await expect(dashboard.getByRole("row", { name: /test\.text/ })).toContainText("Счёт 🦀");
  await open(dashboard, cluster.url, "dead?command=test.text", "Dead letters");
  await expect(dashboard.getByRole("link", { name: "exit status 1: charging Error: card declined" })).toBeVisible();
});

/** Goal: a form shows letters, and saves the original bytes unless the user changes the payload. */
test("a form keeps the bytes of a payload", async ({ dashboard, cluster }) => {
  const server = `--endpoints ${cluster.url}`;
  const id = (await run(`codeq task create test.form '${PAYLOAD}' --field id ${server}`)).trim();
  await open(dashboard, cluster.url, `tasks/${id}`, "test.form");
  await dashboard.getByRole("button", { name: "Edit" }).click();
  const dialog = dashboard.getByRole("dialog");
  const field = dialog.getByLabel("Payload (JSON)");
  await expect(field).toHaveValue(/Счёт 🦀/);
  await field.press("End");
  await field.press("x");
  await field.press("Backspace");
  await dialog.getByLabel("Priority").fill("3");
  await dialog.getByRole("button", { name: "Save" }).click();
  await expect(dialog).toBeHidden();
  expect(await run(`codeq task get ${id} --field priority,payload ${server}`)).toBe(`3\t${PAYLOAD}\n`);
});
