/** The sources of tokens. */
import { readFileSync } from "node:fs";

import { CodeqError, describe } from "./errors.js";
import { warnOnce } from "./warnings.js";

/** The token, or a function that returns the current one. */
export type Token = string | (() => string | Promise<string>);

/** Time after which a token file is read again. */
const FILE_AGE_MAX_MS = 1_000;

/** The time at which each source that is a file was last read. */
const readTimes = new WeakMap<object, number>();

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

/** Makes a source that is a file read it before the next request. */
export function expireToken(token: Token | undefined): void {
  if (typeof token === "function") readTimes.delete(token);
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
  const current = (): string => {
    if (performance.now() - (readTimes.get(current) ?? -Infinity) < FILE_AGE_MAX_MS) return token;
    readTimes.set(current, performance.now());
    try {
      token = read();
    } catch (error) {
      // The file is empty or absent for a moment while another program replaces it.
      warnOnce({ field: "tokenFile", detail: `the client keeps its token: ${describe(error)}` });
    }
    return token;
  };
  return current;
}
