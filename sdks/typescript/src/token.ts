/** The sources of tokens. */
import { readFileSync } from "node:fs";

import { CodeqError, describe } from "./errors.js";

/** The token, or a function that returns the current one. */
export type Token = string | (() => string | Promise<string>);

/** Time after which a token file is read again. */
const FILE_AGE_MAX_MS = 1_000;

/** Returns the token that the options or the environment name. */
export function tokenOf({ token, tokenFile }: { token?: Token; tokenFile?: string | URL }): Token | undefined {
  if (token !== undefined && tokenFile !== undefined) {
    throw new CodeqError("invalid_field", "token and tokenFile exclude each other; pass one of them", { field: "tokenFile" });
  }
  if (tokenFile !== undefined) return fileToken(tokenFile);
  if (typeof token === "function") return token;
  const text = token ?? process.env.CODEQ_TOKEN?.trim();
  if (text) return checkToken(text);
  return token === undefined && process.env.CODEQ_TOKEN_FILE ? fileToken(process.env.CODEQ_TOKEN_FILE) : undefined;
}

export function checkToken(token: unknown): string {
  if (typeof token === "string" && !/[^\x21-\x7e]/.test(token)) return token;
  throw new CodeqError("invalid_field", "the token has a character that no header can contain", { field: "token" });
}

/** Reads the file now, so that a wrong path is an error at the start, and again while the token is used. */
function fileToken(path: string | URL): Token {
  const read = (): string => {
    try {
      const text = readFileSync(path, "utf8").trim();
      if (text === "") throw new Error("it is empty");
      return checkToken(text);
    } catch (cause) {
      const text = `cannot read the token file ${String(path)}: ${describe(cause)}`;
      throw new CodeqError("invalid_field", text, { field: "tokenFile" });
    }
  };
  let token = read();
  let readAt = performance.now();
  return () => {
    if (performance.now() - readAt >= FILE_AGE_MAX_MS) {
      token = read();
      readAt = performance.now();
    }
    return token;
  };
}
