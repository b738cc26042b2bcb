/** A worker with the Node.js SDK that ships orders and fails in two ways. Arguments: the compiled SDK, a file that repairs one of them, and the queues. */
import { existsSync } from "node:fs";
import { argv } from "node:process";

const [, , sdk, repaired, ...queues] = argv;
const { Codeq } = await import(sdk);

function ship({ order }, job) {
  job.log(`shipping order ${order.id}`);
  if (order.carrier === "none") throw new RangeError("no carrier delivers to this address");
  return { zip: existsSync(repaired) ? "00000" : order.address.zip };
}

new Codeq().worker(Object.fromEntries(queues.map((queue) => [queue, ship])), { concurrency: 4, stopOnSignals: true });
