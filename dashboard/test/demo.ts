/** `npm run demo`: a cluster with producers and workers, to look at. Ctrl-C ends it. `PORT` is the first of its ports. */
import { Cluster, TOKENS } from "./support/cluster.ts";
import { fill, run } from "./support/traffic.ts";

const port = process.env.PORT;
const cluster = await Cluster.start({
  ...(port === undefined ? {} : { port: Number(port) }),
  isOpen: false,
});
const ending = new AbortController();
process.once("SIGINT", () => ending.abort());
process.once("SIGTERM", () => ending.abort());
await fill(cluster.url, 300);
console.log(`dashboard  ${cluster.nodes.map((node) => `${node.url}/ui/`).join("  ")}`);
console.log(`token      ${TOKENS.admin}`);
console.log(`processes  ${cluster.nodes.map((node) => `${node.name} ${node.process.pid ?? 0}`).join(", ")}`);
await run(
  cluster.nodes.map((node) => node.url),
  ending.signal,
);
await cluster.stop();
