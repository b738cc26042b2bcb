/**
 * `node dist/test/surface.js FOLDER` fails if this package lacks an export, or a member of an exported type, that the
 * release with the sources in FOLDER has. The programs in test/released check the signatures.
 */
import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

import { readDeclarations } from "./declarations.js";

function namesOf(folder: string): string[] {
  const files = ["index", "testing", "opentelemetry"].map((name) => join(folder, "src", `${name}.ts`));
  const { checker, exports } = readDeclarations(files.filter((file) => existsSync(file)));
  assert(exports.size > 0, `${folder} has no sources of the SDK`);
  return [...exports].flatMap(([name, symbol]) => {
    const types = [checker.getDeclaredTypeOfSymbol(symbol), checker.getTypeOfSymbol(symbol)];
    const members = types.flatMap((type) => type.getProperties()).filter((member) => !/^(#|__)/.test(member.name));
    return [name, ...members.map((member) => `${name}.${member.name}`)];
  });
}

const present = new Set(namesOf(fileURLToPath(new URL("../..", import.meta.url))));
const released = namesOf(process.argv[2] ?? "FOLDER");
assert.deepEqual(released.filter((name) => !present.has(name)), []);
console.log(`all ${released.length} names of the release exist`);
