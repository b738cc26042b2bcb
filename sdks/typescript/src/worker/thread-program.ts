/**
 * The script that runs thread-main.ts in a thread. In the package, it has the whole program (see build-package.js), so
 * it also works in the bundle of an application.
 */
export const THREAD_PROGRAM = `import(${JSON.stringify(new URL("thread-main.js", import.meta.url).href)})`;
