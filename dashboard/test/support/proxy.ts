/** A reverse proxy that serves a node under a path, as companies do with their tools. */
import { type Server, createServer, request } from "node:http";

export interface Proxy {
  /** Address with the path, without a slash at the end. */
  url: string;
  /** The node that gets the next request. */
  target: string;
  stop: () => Promise<void>;
}

/** `holdsStreams`: keeps event streams back until they end, as proxies with large buffers do. */
export async function proxy(target: string, prefix: string, holdsStreams = false): Promise<Proxy> {
  const server: Server = createServer((incoming, outgoing) => {
    const path = incoming.url ?? "/";
    if (!path.startsWith(`${prefix}/`)) {
      outgoing.writeHead(404).end("outside the prefix");
      return;
    }
    const headers = { ...incoming.headers, "x-forwarded-prefix": prefix };
    const passed = request(
      `${front.target}${path.slice(prefix.length)}`,
      { method: incoming.method, headers },
      (answer) => {
        if (holdsStreams && answer.headers["content-type"]?.startsWith("text/event-stream") === true) return;
        outgoing.writeHead(answer.statusCode ?? 502, answer.headers);
        answer.pipe(outgoing);
      },
    );
    passed.on("error", () => outgoing.destroy());
    outgoing.on("close", () => passed.destroy());
    incoming.pipe(passed);
  });
  await new Promise<void>((done) => server.listen(0, "127.0.0.1", done));
  const address = server.address();
  const port = typeof address === "object" && address !== null ? address.port : 0;
  const front: Proxy = {
    target,
    url: `http://127.0.0.1:${port}${prefix}`,
    stop: async () => {
      server.closeAllConnections();
      await new Promise((done) => server.close(done));
    },
  };
  return front;
}
