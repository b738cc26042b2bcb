/** Results of tasks that wait for their webhook, or could not reach it. */
import type { JSX } from "preact";

import { plural } from "../format";
import { read, request } from "../http";
import { useResource } from "../resource";
import { place, setQuery, to } from "../router";
import type { Callback, CallbackPage, Redelivered } from "../types";
import { Badge, Button, Choice, Empty, Failed, Loading, Table, Time } from "../ui/basics";
import { PAGE_ROWS, Pager } from "../ui/list";
import { notify } from "../ui/notices";

const EVERY_MS = 5000;

const SHOWN = [
  { value: "", text: "All" },
  { value: "PENDING", text: "Waiting" },
  { value: "FAILED", text: "Failed" },
] as const;

export function Webhooks(): JSX.Element {
  const { query } = place.value;
  const cursor = query.get("cursor") ?? "";
  const state = SHOWN.find((one) => one.value === query.get("state"))?.value ?? "";
  const page = useResource(
    `${state} ${cursor}`,
    async (signal) =>
      (await read<CallbackPage>("v1/codeq/webhooks", { state, limit: PAGE_ROWS, cursor }, signal)).value,
    EVERY_MS,
  );
  const found = page.value;
  const sendAll = async (): Promise<void> => {
    const { value } = await request<Redelivered>("POST", "v1/codeq/webhooks/redeliver", { body: { state } });
    notify(`The server sends ${plural(value.redelivered, "result")} again`);
    page.reload();
  };
  return (
    <>
      <div class="title">
        <h1 tabIndex={-1}>Webhooks</h1>
        <Choice
          label="Show"
          value={state}
          options={SHOWN}
          onChange={(value) => setQuery({ state: value, cursor: undefined })}
        />
        {state !== "" && found !== undefined && found.webhooks.length > 0 && (
          <Button needs="administer" icon="retry" onClick={sendAll}>
            Send all again
          </Button>
        )}
      </div>
      {page.problem !== undefined && <Failed problem={page.problem} retry={page.reload} />}
      {found === undefined ? (
        page.problem === undefined && <Loading />
      ) : (
        <section class={`panel${page.isPrevious ? " rows-old" : ""}`} aria-label="Webhooks">
          {found.webhooks.length === 0 ? (
            <Empty icon="webhooks" title={state === "FAILED" ? "No result is undelivered" : "No result waits"}>
              <p>
                The server sends the result of a task to the address in its field <code>webhook</code>. Results appear
                here until they arrive, or when the server has given up.
              </p>
            </Empty>
          ) : (
            <>
              <List callbacks={found.webhooks} reload={page.reload} />
              <Pager next={found.nextCursor} shown={found.webhooks.length} what="results" />
            </>
          )}
        </section>
      )}
    </>
  );
}

function List({ callbacks, reload }: { callbacks: readonly Callback[]; reload: () => void }): JSX.Element {
  const send = async (id: string): Promise<void> => {
    await request("POST", `v1/codeq/tasks/${id}/redeliver`).finally(reload);
    notify("The server sends the result again");
  };
  return (
    <Table
      label="Webhooks"
      columns={[
        { name: "Webhook" },
        { name: "State" },
        { name: "Queue", class: "wide-only" },
        { name: "Tries", class: "number wide-only" },
        { name: "Task ended", class: "number wide-only" },
        { name: <span class="hidden">Actions</span> },
      ]}
    >
      {callbacks.map((callback) => (
        <tr key={callback.taskId}>
          <th scope="row" class="error">
            <a href={to(["tasks", callback.taskId])}>{callback.webhook}</a>
            {callback.error !== undefined && <small>{callback.error}</small>}
          </th>
          <td>
            <Badge tone={callback.state === "FAILED" ? "bad" : "delayed"}>
              {callback.state === "FAILED" ? "Failed" : "Waiting"}
            </Badge>
          </td>
          <td class="wide-only">{callback.command}</td>
          <td class="number wide-only">{callback.tries}</td>
          <td class="number wide-only">
            <Time at={callback.endedAt} />
          </td>
          <td class="number small">
            <Button needs="administer" icon="retry" onClick={() => send(callback.taskId)}>
              Send again
            </Button>
          </td>
        </tr>
      ))}
    </Table>
  );
}
