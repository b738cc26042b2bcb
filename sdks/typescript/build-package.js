/** Completes what `tsc` has written to dist/src: embeds the program of the thread, and adds the CommonJS build. */
import { cpSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";

import { buildSync } from "esbuild";
import ts from "typescript";

const FOLDER = "dist/cjs";
const compilerOptions = { module: ts.ModuleKind.CommonJS, target: ts.ScriptTarget.ES2025 };

const entryPoints = ["dist/src/worker/thread-main.js"];
const [thread] = buildSync({ entryPoints, bundle: true, platform: "node", target: "node26", write: false }).outputFiles;
writeFileSync("dist/src/worker/thread-program.js", `export const THREAD_PROGRAM = ${JSON.stringify(thread.text)};\n`);

rmSync(FOLDER, { recursive: true, force: true });
// The declarations are the same in both builds, and so are the files whose extension names their kind.
cpSync("dist/src", FOLDER, { recursive: true });
writeFileSync(join(FOLDER, "package.json"), '{ "type": "commonjs", "sideEffects": false }\n');
for (const name of readdirSync(FOLDER, { recursive: true })) {
  if (!name.endsWith(".js")) continue;
  const path = join(FOLDER, name);
  writeFileSync(path, ts.transpileModule(readFileSync(path, "utf8"), { compilerOptions }).outputText);
}
