/** Installs the packed package in an empty folder, and runs the snippets of the README and the example there. */
import assert from "node:assert/strict";
import { type ChildProcess, execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { cp, mkdir, mkdtemp, readFile, rm, symlink, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { after, before, test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

import { build } from "esbuild";

import { startServer } from "./server.js";
import { LONGEST_MS, until } from "./time.js";

const run = promisify(execFile);
const root = fileURLToPath(new URL("../..", import.meta.url));
let server: Awaited<ReturnType<typeof startServer>>;
let folder: string;
let environment: NodeJS.ProcessEnv;

before(async () => {
  server = await startServer();
  environment = { ...process.env, CODEQ_ENDPOINTS: server.url, PORT: "0" };
  folder = await mkdtemp(join(tmpdir(), "codeq-package-"));
  await writeFile(join(folder, "package.json"), '{ "type": "module" }');
  // The package is built already. Another build would replace files that other tests use.
  const packed = await run("npm", ["pack", "--ignore-scripts", "--json", "--pack-destination", folder], { cwd: root });
  const file = /"filename": "([^"]+)"/.exec(packed.stdout)?.[1] ?? "";
  await run("npm", ["install", "--offline", "--no-audit", "--no-fund", `./${file}`], { cwd: folder });
  await symlink(join(root, "node_modules/express"), join(folder, "node_modules/express"));
});
after(async () => {
  await server.stop();
  await rm(folder, { recursive: true, force: true });
});

async function compile(project: string, ...flags: string[]): Promise<void> {
  const tsc = join(root, "node_modules/typescript/bin/tsc");
  await run(process.execPath, [tsc, "--project", project, ...flags], { cwd: folder }).catch((error: unknown) => {
    assert.fail((error as { stdout: string }).stdout);
  });
}

test("the snippets of the README compile and run", async () => {
  const readme = await readFile(join(root, "README.md"), "utf8");
  const snippets = [...readme.matchAll(/```ts\n(.*?)```/gs)].map(([, code = ""]) => code);
  assert.equal(snippets.length, 11);
  const names = snippets.map((_, place) => `snippet-${place}.ts`);
  for (const [place, code] of snippets.entries()) await writeFile(join(folder, `snippet-${place}.ts`), code);
  const compilerOptions = { strict: true, target: "ES2022", module: "NodeNext", types: ["node"], typeRoots: [join(root, "node_modules/@types")] };
  await writeFile(join(folder, "tsconfig.json"), JSON.stringify({ compilerOptions, files: names }));
  // The next test checks the declarations of the package.
  await compile("tsconfig.json", "--skipLibCheck");
  for (const [place, code] of snippets.entries()) {
    const { stdout } = await run(process.execPath, [`snippet-${place}.js`], { cwd: folder, env: environment, timeout: LONGEST_MS });
    // A comment after `console.log` has the expected output.
    const expected = [...code.matchAll(/console\.log.*; \/\/ (.*)$/gm)].map(([, output]) => output);
    for (const output of expected) assert(output !== undefined && stdout.includes(output), `snippet ${place} printed ${stdout}`);
  }
});

test("a CommonJS program compiles without the types of Node.js, and runs handlers in a process", async () => {
  const handlers = 'exports.fail = () => { throw new (require("codeq").PermanentError)("no"); };';
  const program = `
    import { Codeq, CodeqError, isolated } from "codeq";
    import { TestCodeq } from "codeq/testing";
    declare const __dirname: string;
    export async function main(otherError: unknown): Promise<void> {
      const codeq = new Codeq();
      codeq.worker({ fail: isolated(__dirname + "/handlers.cjs", { name: "fail" }) }, { onEvent: () => undefined });
      const state = await (await codeq.create("fail", {})).result().catch((error) => error.state);
      console.log(state, otherError instanceof CodeqError, new TestCodeq() instanceof Codeq);
      await codeq.close();
    }`;
  await writeFile(join(folder, "handlers.cjs"), handlers);
  await writeFile(join(folder, "program.cts"), program);
  const compilerOptions = { strict: true, target: "ES2022", module: "Node16", lib: ["ES2022", "ESNext.Disposable", "DOM"], types: [] };
  await writeFile(join(folder, "commonjs.json"), JSON.stringify({ compilerOptions, files: ["program.cts"] }));
  await compile("commonjs.json", "--skipDefaultLibCheck");
  // The error comes from the other build.
  const start = 'import("codeq").then(({ CodeqError }) => require("./program.cjs").main(new CodeqError("a", "b")))';
  const { stdout, stderr } = await run(process.execPath, ["--eval", start], { cwd: folder, env: environment });
  assert.deepEqual([stdout, stderr], ["FAILED true true\n", ""]);
});

for (const [format, name] of [["esm", "bundle.mjs"], ["cjs", "bundle.cjs"]] as const) {
  test(`a worker in a bundle has its thread (${format})`, async () => {
    const contents = `
      import { Codeq } from "codeq";
      process.on("worker", () => console.log("thread"));
      const codeq = new Codeq();
      codeq.worker({ ${format}: () => 1 });
      codeq.create("${format}", {}).then((task) => task.result()).then(console.log).then(() => codeq.close());`;
    const outfile = join(folder, name);
    const stdin = { contents, resolveDir: folder };
    await build({ stdin, bundle: true, minify: true, platform: "node", format, outfile });
    const { stdout, stderr } = await run(process.execPath, [outfile], { env: environment });
    assert.deepEqual([stdout, stderr], ["thread\n{ value: 1 }\n", ""]);
  });
}

test("the package has its licence, and the manifest for git names the same files", async () => {
  assert.match(await readFile(join(folder, "node_modules/codeq/LICENSE"), "utf8"), /Apache License/);
  const read = async (path: string): Promise<{ files: string[] }> =>
    JSON.parse((await readFile(join(root, path), "utf8")).replaceAll("sdks/typescript/", "")) as { files: string[] };
  const [own, forGit] = [await read("package.json"), await read("../../package.json")];
  const different = { description: 0, private: 0, type: 0, scripts: 0, devDependencies: 0 };
  assert.deepEqual({ ...forGit, ...different }, { ...own, ...different, files: [...own.files, "package.json"] });
});

test("a worker continues with a warning if its thread fails", async () => {
  await cp(join(folder, "node_modules/codeq/dist/cjs"), join(folder, "bundle"), { recursive: true });
  await writeFile(join(folder, "bundle/worker/thread-program.js"), 'exports.THREAD_PROGRAM = "throw new Error()";');
  const program = `
    const codeq = new (require("./bundle/index.js").Codeq)();
    codeq.worker({ bundled: () => 1 });
    codeq.create("bundled", {}).then((task) => task.result()).then(console.log).then(() => codeq.close());`;
  const { stdout, stderr } = await run(process.execPath, ["--eval", program], { cwd: folder, env: environment });
  assert.equal(stdout, "{ value: 1 }\n");
  assert.match(stderr, /the thread that keeps leases has failed/);
});

test("the Express application creates reports and its worker writes them", async () => {
  const example = join(folder, "express");
  await mkdir(example);
  await cp(join(root, "examples/express"), example, { recursive: true, filter: (path) => !path.includes("node_modules") });
  const start = (file: string): ChildProcess =>
    spawn(process.execPath, [file], { cwd: example, env: environment, stdio: ["ignore", "pipe", "inherit"] });
  const [application, worker] = [start("server.js"), start("worker.js")];
  try {
    assert(application.stdout);
    const [url] = (await once(createInterface({ input: application.stdout }), "line")) as [string];
    const create = await fetch(url, { method: "POST", headers: { "content-type": "application/json" }, body: '{"customer":"Ada"}' });
    assert.equal(create.status, 202);
    const address = new URL(create.headers.get("location") ?? "", url);
    const shown = await until("the task is completed", async () => {
      const found = (await (await fetch(address)).json()) as { state: string; report?: unknown };
      return found.state === "COMPLETED" && found;
    });
    assert.deepEqual(shown.report, { title: "Report for Ada" });
    const unknown = await fetch(`${url}/unknown`);
    assert.deepEqual([unknown.status, await unknown.json()], [404, { code: "task_not_found" }]);
    worker.kill("SIGTERM");
    assert.deepEqual(await once(worker, "exit"), [0, null]);
  } finally {
    application.kill();
    worker.kill();
  }
});
