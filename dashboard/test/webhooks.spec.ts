import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";

import { create, expect, open, test, work } from "./support/dashboard.ts";

/** Goal: a result that its webhook has refused is listed with the reason, and two buttons send it again. */
test("send a result to its webhook again", async ({ dashboard, cluster }) => {
  const statuses = [503, 502, 204];
  const receiver = createServer((_, response) => response.writeHead(statuses.shift() ?? 500).end());
  await once(receiver.listen(0, "127.0.0.1"), "listening");
  const webhook = `http://127.0.0.1:${(receiver.address() as AddressInfo).port}/done`;
  await create(cluster, { command: "test.hooked", payload: 1, webhook });
  await work(cluster, "test.hooked", { result: 1 });

  await open(dashboard, cluster.url, "webhooks?state=FAILED", "Webhooks");
  const row = dashboard.getByRole("row", { name: /test.hooked/ });
  await expect(row).toContainText("503");
  await row.getByRole("button", { name: "Send again" }).dblclick();
  await expect.poll(() => statuses).toEqual([204]);
  await expect(row).toContainText("502");
  await dashboard.getByRole("button", { name: "Send all again" }).click();
  await expect.poll(() => statuses).toEqual([]);
  await expect(row).toHaveCount(0);
  receiver.close();
});
