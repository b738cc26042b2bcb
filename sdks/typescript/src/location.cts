/**
 * The folder of the compiled package, from which it starts isolated handlers. This file is CommonJS in both builds,
 * because `import.meta` exists in only one of them. A bundle may have no folder.
 */
const location = { folder: typeof __dirname === "string" ? __dirname : "." };

export = location;
