/** A worker with the Node.js SDK that ships orders and fails in two ways. Arguments: the compiled SDK, and the queues. */
import { argv } from "node:process";

const [, , sdk, ...queues] = argv;
const { Codeq } = await import(sdk);

function ship({ order }, job) {
  job.log(`shipping order ${order.id}`);
  if (order.carrier === "none") throw new RangeError("no carrier delivers to this address");
  return { zip: order.address.zip };
}

new Codeq().worker(Object.fromEntries(queues.map((queue) => [queue, ship])), { concurrency: 4, stopOnSignals: true });
