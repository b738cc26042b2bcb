/** `FILES=dist` serves the dashboard's files from `dist/` instead of the binary, so that a change of the pages needs no build of the server. */
import { existsSync, readFileSync, statSync } from "node:fs";
import { extname } from "node:path";

import type { BrowserContext } from "@playwright/test";

const TYPES: Record<string, string> = {
  ".html": "text/html",
  ".js": "text/javascript",
  ".css": "text/css",
  ".svg": "image/svg+xml",
  ".txt": "text/plain",
};
const API = /^(me|login|logout|sso|sso\/(start|finish|refresh))$/;

export async function serveFiles(context: BrowserContext): Promise<void> {
  if (process.env.FILES !== "dist") return;
  await context.route(/\/ui\//, async (route) => {
    const [, prefix = "", path = ""] = /^https?:\/\/[^/]+(.*?)\/ui\/([^?]*)/.exec(route.request().url()) ?? [];
    if (API.test(path)) return route.continue();
    const file = new URL(`../../dist/${path}`, import.meta.url);
    const isFile = path !== "" && existsSync(file) && statSync(file).isFile();
    // The headers, above all the policy, are those of the server.
    const headers = (await route.fetch()).headers();
    const name = isFile ? path : "index.html";
    const body = readFileSync(isFile ? file : new URL("../../dist/index.html", import.meta.url), "utf8");
    await route.fulfill({
      status: 200,
      headers: {
        "content-security-policy": headers["content-security-policy"] ?? "",
        "content-type": TYPES[extname(name)] ?? "text/plain",
      },
      body: body.replace('<base href="/ui/"', `<base href="${prefix}/ui/"`),
    });
  });
}
