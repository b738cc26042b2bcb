/** Workers as a table, for the page of all workers and for the page of a queue. */
import type { JSX } from "preact";

import { to } from "../router";
import type { Worker, WorkerInstance } from "../types";
import { Quantity, Table, Time } from "../ui/basics";

const QUEUES_SHOWN = 3;
const INSTANCES_SHOWN = 5;

export function WorkerTable({ workers }: { workers: readonly Worker[] }): JSX.Element {
  return (
    <Table
      label="Workers"
      columns={[
        { name: "Worker" },
        { name: "Client", class: "wide-only" },
        { name: "Queues", class: "wide-only" },
        { name: "Holds", class: "number" },
        { name: "Waiting claims", class: "number wide-only" },
        { name: "Last claim", class: "number" },
        { name: "Last extended", class: "number wide-only" },
        { name: "Nodes", class: "roomy-only" },
      ]}
    >
      {workers.map((worker) => (
        <tr key={worker.workerId}>
          <th scope="row" class="name">
            <a href={to(["tasks"], { workerId: worker.workerId })} data-tip="Its tasks">
              {worker.workerId}
            </a>
            <Instances instances={worker.instances ?? []} />
          </th>
          <td class="wide-only">{worker.agent ?? <span class="none">unknown</span>}</td>
          <td
            class="wide-only"
            data-tip={worker.commands.length > QUEUES_SHOWN ? worker.commands.join("\n") : undefined}
          >
            {worker.commands.slice(0, QUEUES_SHOWN).map((command, at) => (
              <span key={command}>
                {at > 0 && ", "}
                <a href={to(["queues", command])}>{command}</a>
              </span>
            ))}
            {worker.commands.length > QUEUES_SHOWN && <small> and {worker.commands.length - QUEUES_SHOWN} more</small>}
          </td>
          <td class="number">
            <Quantity value={worker.tasks} />
          </td>
          <td class="number wide-only">
            <Quantity value={worker.waiting} />
          </td>
          <td class="number">
            <Time at={worker.lastClaimAt} />
          </td>
          <td class="number wide-only">
            <Time at={worker.lastExtendAt} />
          </td>
          <td class="roomy-only">{worker.nodes.join(", ")}</td>
        </tr>
      ))}
    </Table>
  );
}

/** The processes of a worker, those that wait for a task or have asked last first. */
function Instances({ instances }: { instances: readonly WorkerInstance[] }): JSX.Element {
  const latest = instances.toSorted(
    (one, other) =>
      Math.sign(other.waiting) - Math.sign(one.waiting) || Date.parse(other.lastClaimAt) - Date.parse(one.lastClaimAt),
  );
  return (
    <>
      {latest.slice(0, INSTANCES_SHOWN).map(({ instance, agent, commands }) => (
        <small key={instance} class="instance" data-tip={[agent ?? "", ...commands].join("\n").trim()}>
          {instance}
        </small>
      ))}
      {latest.length > INSTANCES_SHOWN && <small class="instance">and {latest.length - INSTANCES_SHOWN} more</small>}
    </>
  );
}
