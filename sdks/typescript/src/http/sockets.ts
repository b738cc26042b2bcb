/** Opens sockets to a server: plain or with TLS, directly or through a proxy. */
import { request } from "node:http";
import { connect, isIP, type Socket } from "node:net";
import { type ConnectionOptions, connect as connectTls, type TLSSocket } from "node:tls";

import { Missed } from "../endpoint.js";
import { Deadline } from "../time.js";

/** Certificates for `https://` endpoints, in PEM. */
export interface Tls {
  /** Trusted certificate authorities. Default: those of Node.js. */
  ca?: string | Uint8Array;
  /** The client certificate. */
  cert?: string | Uint8Array;
  /** The key of the client certificate. */
  key?: string | Uint8Array;
}

/** How to reach a server. A thread can receive it. */
export interface Address {
  url: string;
  tls: Tls | undefined;
  /** The URL of an HTTP proxy that opens tunnels. */
  proxy: string | undefined;
}

const CONNECT_TIMEOUT_MS = 3_000;

/** @internal Returns a connected socket. Rejects with {@link Missed}, or because `closing` is aborted. */
export function open({ url: text, tls, proxy }: Address, closing: AbortSignal): Promise<Socket> {
  const url = new URL(text);
  const host = hostOf(url);
  const port = Number(url.port || (url.protocol === "https:" ? 443 : 80));
  return new Promise((resolve, reject) => {
    closing.throwIfAborted();
    let opening: { destroy(): unknown };
    const fail = (error: unknown, isLasting = false): void => {
      deadline.clear();
      closing.removeEventListener("abort", abort);
      opening.destroy();
      reject(new Missed({ kind: "not-sent", why: `${text}: ${reason(error)}`, isLasting }));
    };
    const abort = (): void => {
      fail(new Error("the client is closed"));
    };
    const succeed = (socket: Socket): void => {
      deadline.clear();
      closing.removeEventListener("abort", abort);
      resolve(socket);
    };
    const connected = (socket: Socket): void => {
      socket.setNoDelay().setKeepAlive(true, 30_000).on("error", fail);
      if (url.protocol === "http:") {
        succeed(socket);
        return;
      }
      try {
        const servername = isIP(host) ? undefined : host;
        const secure: TLSSocket = connectTls({ servername, ...(tls as ConnectionOptions), socket, host });
        opening = secure;
        secure.on("error", (error: Error) => { fail(error, Boolean(secure.authorizationError)); });
        secure.once("secureConnect", () => { succeed(secure); });
      } catch (error) {
        // A certificate or key cannot be read.
        fail(error, true);
      }
    };
    if (proxy === undefined) {
      const socket = connect({ host, port, autoSelectFamily: true }).on("error", fail);
      opening = socket.once("connect", () => { connected(socket); });
    } else {
      opening = tunnel(new URL(proxy), `${url.hostname}:${port}`, connected, fail);
    }
    const deadline = new Deadline(() => { fail(new Error(`no connection within ${CONNECT_TIMEOUT_MS / 1000} s`)); });
    deadline.set(CONNECT_TIMEOUT_MS);
    closing.addEventListener("abort", abort);
  });
}

function tunnel(
  proxy: URL,
  target: string,
  connected: (socket: Socket) => void,
  fail: (error: Error, isLasting?: boolean) => void,
): { destroy(): unknown } {
  const headers: Record<string, string> = { host: target };
  if (proxy.username) {
    const credentials = `${decodeURIComponent(proxy.username)}:${decodeURIComponent(proxy.password)}`;
    headers["proxy-authorization"] = `Basic ${Buffer.from(credentials).toString("base64")}`;
  }
  return request({ host: hostOf(proxy), port: proxy.port, method: "CONNECT", path: target, headers, agent: false })
    .on("error", fail)
    .on("connect", ({ statusCode = 0 }, socket) => {
      if (statusCode === 200) {
        connected(socket);
        return;
      }
      socket.destroy();
      fail(new Error(`the proxy answers with status ${statusCode}`), statusCode < 500);
    })
    .end();
}

/** Returns the host without the brackets of an IPv6 address. */
function hostOf(url: URL): string {
  return url.hostname.replace(/^\[|\]$/g, "");
}

/** Returns the text of a connection error. An error about several addresses has no text of its own. */
export function reason(error: unknown): string {
  const first: unknown = error instanceof AggregateError ? error.errors[0] : error;
  return (first as Partial<Error> | undefined)?.message?.trim() ?? "the connection failed";
}
