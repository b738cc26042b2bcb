/** The nodes: whether the cluster works, how far each one is, and what an operator can do. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { bytes, capital, count, duration, plural } from "../format";
import { Failure, readCluster, request } from "../http";
import { allows, health, me } from "../live";
import { useResource } from "../resource";
import type { Checkpoints as Written, Group, Member, Members, NodeStatus, Quorum } from "../types";
import { Badge, Button, Fact, Facts, Failed, Loading, Panel, Table, endpoint } from "../ui/basics";
import { ActionDialog, Field, openDialog } from "../ui/dialog";
import { Icon } from "../ui/icons";

const EVERY_MS = 2000;

interface Loaded {
  members: Members;
  status: NodeStatus;
}

export function Cluster(): JSX.Element {
  const found = useResource(
    "cluster",
    async (signal): Promise<Loaded> => {
      const [members, status] = await Promise.all([
        readCluster<Members>("nodes", {}, signal),
        readCluster<NodeStatus>("status", {}, signal),
      ]);
      return { members, status };
    },
    EVERY_MS,
  );
  const loaded = found.value;
  return (
    <>
      <div class="title">
        <h1 tabIndex={-1}>Cluster</h1>
        <Button icon="check" needs="clusterOperate" onClick={() => openDialog(() => <Checkpoints />)}>
          Write checkpoints
        </Button>
        <Backup hasLeader={loaded?.status.hasLeader !== false} />
      </div>
      {found.problem !== undefined && <Failed problem={found.problem} retry={found.reload} />}
      {loaded === undefined ? (
        found.problem === undefined && <Loading />
      ) : (
        <>
          <Condition {...loaded} />
          <div class="nodes">
            {loaded.members.nodes.map((node) => (
              <NodeCard key={node.id} node={node} {...loaded} reload={found.reload} />
            ))}
          </div>
          {loaded.status.groups.length > 1 && <Shards groups={loaded.status.groups} />}
        </>
      )}
    </>
  );
}

/** A new leader knows nothing about the log of a member until that answers. The member counts as alive for some seconds. */
const isSilent = (node: Member): boolean => node.alive === "alive" && !node.self && node.matchIndex === 0;

const isWell = (node: Member): boolean => node.healthy && !isSilent(node);

const messageOf = (node: Member): string => (isSilent(node) ? "has not answered the leader" : node.message);

/** The sentence first, then what an operator must know. */
function Condition({ members, status }: Loaded): JSX.Element {
  const { quorum, nodes } = members;
  const leaderless = status.groups.filter((group) => group.leader === null);
  const versions = [...new Set(nodes.map((node) => node.build).filter((build) => build !== ""))];
  const notes = [
    status.partOfQuorum
      ? undefined
      : `This node has no contact with a majority of the voters. It serves its own data, which may be old, and refuses changes`,
    leaderless.length === 0
      ? undefined
      : `No leader for ${status.groups.length === 1 ? "any queue" : `shard ${leaderless.map((group) => group.group).join(", ")}`}: reads work here, changes wait or are refused`,
    ...nodes
      .filter((node) => node.alive === "alive" && !isWell(node))
      .map((node) => `Member ${node.name}: ${messageOf(node)}`),
    status.stage === "running" ? undefined : `This node is ${status.stage}`,
    versions.length < 2 ? undefined : `The members run different versions: ${versions.join(", ")}. Finish the upgrade`,
    me.value?.signIn === "none"
      ? "This server needs no token: everyone who reaches it can read and change everything"
      : undefined,
    status.durability === "buffered"
      ? "Writes are synced in the background: a power failure can lose the last 50 ms"
      : undefined,
    ...(health.value?.alarms.filter((alarm) => alarm.command === undefined).map((alarm) => alarm.text) ?? []),
  ].filter((note) => note !== undefined);
  const isGood = status.hasLeader && quorum.reachable === quorum.voters && nodes.every(isWell);
  const tone = isGood ? "good" : status.hasLeader ? "warn" : "bad";
  return (
    <section class={`condition ${tone}`} aria-label="Health">
      <p>
        <Icon name={isGood ? "completed" : "warning"} />
        <strong>{isGood ? "Healthy" : status.hasLeader ? "Degraded" : "No leader"}</strong>
        <span>{capital(quorum.summary)}</span>
        <a href="elections">Elections</a>
      </p>
      {notes.length > 0 && (
        <ul>
          {notes.map((note) => (
            <li key={note}>{capital(note)}.</li>
          ))}
        </ul>
      )}
    </section>
  );
}

const isDrained = (node: Member): boolean => (node.holdMs ?? 0) > 0;

interface CardProps extends Loaded {
  node: Member;
  reload: () => void;
}

function NodeCard({ node, members, status, reload }: CardProps): JSX.Element {
  const tone = node.alive === "alive" ? (isWell(node) ? "good" : "warn") : "bad";
  const isLeader = node.groupsLed.length > 0;
  const shards = status.groups.length;
  const lag = node.alive === "alive" && !isSilent(node) ? node.lag : null;
  const leads = !isLeader ? "" : shards === 1 ? ", leads" : `, leads ${node.groupsLed.length} of ${shards} shards`;
  return (
    <section class="panel node" aria-label={node.name}>
      <header>
        <h2>
          <i class={`dot ${tone}`} />
          {node.name}
        </h2>
        {isLeader && (
          <Badge tone="accent" icon="star">
            Leader
          </Badge>
        )}
        {isDrained(node) && <Badge tone="warn">Drained</Badge>}
        {!node.voter && <Badge tone="delayed">Learner</Badge>}
        {node.self && <Badge tone="delayed">This node</Badge>}
      </header>
      <div class="body">
        <p class={tone === "good" ? "fine" : ""}>{capital(messageOf(node))}</p>
        <Facts>
          <Fact name="Role">
            {node.voter ? "Voter" : "Learner, does not vote"}
            {leads}
            {isDrained(node) && `, does not lead for ${duration(node.holdMs)} unless you make it the leader`}
          </Fact>
          <Fact name="Log">
            {node.appliedIndex === null ? "unknown" : `entry ${count(node.appliedIndex)}`}
            {lag !== null && <small> {lag === 0 ? "up to date" : `${plural(lag, "entry", "entries")} behind`}</small>}
            {lag === null && node.appliedIndex !== null && !node.self && <small> at its last report</small>}
          </Fact>
          <Fact name="Term" tip="Grows with each election">
            {node.term}
          </Fact>
          <Fact name="Contact">
            {node.self ? "answers this page" : `${duration(node.lastContactMs)} ago`}
            {node.rttMicros !== null && <small> round trip {duration(node.rttMicros / 1000)}</small>}
          </Fact>
          <Fact name="Health report">{node.lastReportMs === null ? "–" : `${duration(node.lastReportMs)} ago`}</Fact>
          <Fact name="Disk sync" tip="99 of 100 writes to the log are on the disk within this time">
            {duration(node.syncP99Micros === null ? null : node.syncP99Micros / 1000)}
          </Fact>
          <Fact name="Disk">{bytes(node.storage?.freeBytes)} free</Fact>
          <Fact name="Files">
            {bytes(node.storage?.bytes)} data, {bytes(node.storage?.logBytes)} log
          </Fact>
          <Fact name="Clock" tip="Compared with the clock of the node that answers this page">
            {node.clockOffsetMs === null
              ? "–"
              : `${node.clockOffsetMs > 0 ? "+" : ""}${Math.round(node.clockOffsetMs)} ms`}
          </Fact>
          <Fact name="Version">
            {node.build} <small>up {duration(node.uptimeMs)}</small>
          </Fact>
          <Fact name="Address">
            {node.publicUrl === "" ? (
              node.raftAddr
            ) : (
              <a href={`${node.publicUrl}/ui/cluster`}>{node.publicUrl.replace(/^https?:\/\//, "")}</a>
            )}
          </Fact>
          <Fact name="Data">
            <code class="long">{node.storage?.paths.join(", ")}</code>
          </Fact>
        </Facts>
        <NodeActions
          node={node}
          quorum={members.quorum}
          shards={shards}
          isOnly={members.nodes.length === 1}
          reload={reload}
        />
      </div>
    </section>
  );
}

/** Why the cluster would lose its majority without this vote, with the arithmetic. */
function loss(node: Member, quorum: Quorum): string | undefined {
  if (!node.voter) return undefined;
  const voters = quorum.voters - 1;
  const reachable = quorum.reachable - (node.alive === "alive" ? 1 : 0);
  const needed = Math.floor(voters / 2) + 1;
  if (voters === 0) return "The last voter stays";
  return reachable >= needed
    ? undefined
    : `Without ${node.name}, ${reachable} of ${voters} voters would be reachable; ${needed} are required`;
}

/** Why the cluster would lose its majority while this node is down. */
function absence(node: Member, quorum: Quorum): string | undefined {
  const left = quorum.reachable - (node.voter ? 1 : 0);
  return left >= quorum.needed
    ? undefined
    : `Without ${node.name}, ${left} of ${quorum.voters} voters would be reachable; ${quorum.needed} are required`;
}

function NodeActions({
  node,
  quorum,
  shards,
  isOnly,
  reload,
}: {
  node: Member;
  quorum: Quorum;
  shards: number;
  isOnly: boolean;
  reload: () => void;
}): JSX.Element | null {
  if (isOnly) return null;
  const led = node.groupsLed.length;
  const member = `cluster/members/${encodeURIComponent(node.name)}`;
  const act = (action: Action) => () => openDialog(() => <Confirmed {...action} reload={reload} />);
  const gone = node.alive === "alive" ? undefined : `${node.name} is not reachable`;
  return (
    <div class="actions small">
      {led > 0 && (
        <Button
          needs="clusterOperate"
          why={gone ?? absence(node, quorum)}
          onClick={() => openDialog(() => <Drain node={node} reload={reload} />)}
        >
          Drain
        </Button>
      )}
      {led < shards && (
        <Button
          needs="clusterOperate"
          why={gone ?? (node.voter ? undefined : "A learner cannot lead")}
          onClick={act({
            title: `Make ${node.name} the leader`,
            text: "The leader hands over once this node has all entries. Requests wait meanwhile, for a few heartbeats.",
            action: "Transfer leadership",
            method: "POST",
            path: "cluster/leader/transfer",
            body: { to: node.name },
            done: `${node.name} leads`,
            command: `codeq leader transfer ${node.name}`,
          })}
        >
          Make leader
        </Button>
      )}
      {node.voter ? (
        <Button
          needs="clusterOperate"
          why={loss(node, quorum)}
          onClick={act({
            title: `Take the vote of ${node.name}`,
            text: "It still receives all data, and you can promote it again.",
            action: "Demote",
            method: "POST",
            path: `${member}/demote`,
            body: {},
            done: `${node.name} no longer votes`,
            command: `codeq member demote ${node.name}`,
          })}
        >
          Demote
        </Button>
      ) : (
        <Button
          needs="clusterOperate"
          why={gone}
          onClick={act({
            title: `Give ${node.name} a vote`,
            text: "It votes once it has caught up.",
            action: "Promote",
            method: "POST",
            path: `${member}/promote`,
            done: `${node.name} votes`,
            command: `codeq member promote ${node.name}`,
          })}
        >
          Promote
        </Button>
      )}
      <Button
        needs="clusterOperate"
        why={loss(node, quorum)}
        onClick={act({
          title: `Remove ${node.name} from the cluster`,
          text: "The node stops and never starts with its data again. To bring the machine back, start it with an empty data directory.",
          action: "Remove",
          method: "DELETE",
          path: member,
          done: `${node.name} is no longer a member`,
          command: `codeq member remove ${node.name}`,
          confirm: node.name,
        })}
      >
        Remove
      </Button>
    </div>
  );
}

interface Action {
  title: string;
  text: string;
  action: string;
  method: "POST" | "DELETE";
  path: string;
  body?: object;
  done: string;
  command: string;
  confirm?: string;
}

/** Changes of members can take a while: the new configuration must reach a majority. */
const CHANGE_MS = 30_000;

function Confirmed({ reload, ...action }: Action & { reload: () => void }): JSX.Element {
  return (
    <ActionDialog
      title={action.title}
      action={action.action}
      isDangerous={action.confirm !== undefined}
      {...(action.confirm === undefined ? {} : { confirm: action.confirm })}
      command={`${action.command} --endpoints ${endpoint()}`}
      act={async () => {
        try {
          await request(action.method, action.path, { body: action.body, timeoutMs: CHANGE_MS });
        } finally {
          reload();
        }
        return action.done;
      }}
    >
      <p>{action.text}</p>
    </ActionDialog>
  );
}

const DRAINED_MINUTES = 10;

/** Hands over what a node leads, so that nothing waits for an election when it stops. */
function Drain({ node, reload }: { node: Member; reload: () => void }): JSX.Element {
  const [minutes, setMinutes] = useState(String(DRAINED_MINUTES));
  const led = node.groupsLed;
  // The leader of shard 0 steps down from all shards. Other leaders hand them over one by one.
  const stepsDown = led.includes(0);
  const commands = stepsDown
    ? [`codeq leader step-down --hold ${minutes}m`]
    : led.map((shard) => `codeq leader transfer --shard ${shard}`);
  return (
    <ActionDialog
      title={`Drain ${node.name}`}
      action="Drain"
      command={commands.map((command) => `${command} --endpoints ${endpoint()}`).join("\n")}
      act={async () => {
        try {
          if (stepsDown) {
            const body = { from: node.name, holdMs: Number(minutes) * 60_000 };
            await request("POST", "cluster/leader/step-down", { body, timeoutMs: CHANGE_MS });
          } else {
            for (const group of led)
              await request("POST", "cluster/leader/transfer", {
                body: { from: node.name, group },
                timeoutMs: CHANGE_MS,
              });
          }
          return `${node.name} leads no shard. You can stop it now`;
        } finally {
          reload();
        }
      }}
    >
      <p>
        Other voters take over what it leads, within a few heartbeats. Requests wait meanwhile. Then you can stop the
        node without an election.
      </p>
      {stepsDown && (
        <Field
          label="Do not lead for (minutes)"
          name="holdMs"
          type="number"
          min={1}
          max={60}
          value={minutes}
          onInput={setMinutes}
          hint="It still votes"
        />
      )}
    </ActionDialog>
  );
}

function Checkpoints(): JSX.Element {
  return (
    <ActionDialog
      title="Write checkpoints on all members"
      action="Write checkpoints"
      command={`codeq snapshot trigger --endpoints ${endpoint()}`}
      act={async () => {
        const { value } = await request<Written>("POST", "cluster/snapshot/trigger", { timeoutMs: CHANGE_MS });
        if (value.ok) return "All members have written their checkpoints";
        const failures = value.members.flatMap(({ name, error }) => (error === undefined ? [] : `${name}: ${error}`));
        throw new Failure({
          status: 200,
          code: "checkpoints_missing",
          title: "not all members have written their checkpoints",
          detail: `no checkpoints from ${failures.join("; ")}`,
          definite: true,
        });
      }}
    >
      <p>
        Checkpoints bound the log that a node reads when it starts. The nodes write them by themselves every few
        seconds; do it now before you stop a node.
      </p>
    </ActionDialog>
  );
}

/** A plain link: the browser saves the file while it arrives. */
function Backup({ hasLeader }: { hasLeader: boolean }): JSX.Element {
  if (!allows("clusterOperate").allowed || !hasLeader) {
    return (
      <Button icon="download" needs="clusterOperate" why="A backup needs a leader">
        Download a backup
      </Button>
    );
  }
  return (
    <a class="button" href="../cluster/snapshot" download="codeq-backup.tar">
      <Icon name="download" />
      Download a backup
    </a>
  );
}

function Shards({ groups }: { groups: readonly Group[] }): JSX.Element {
  const names = [...new Set(groups.flatMap((group) => group.peers?.map((peer) => peer.name) ?? []))].sort();
  const led = names.map((name) => `${name} ${groups.filter((group) => group.leader === name).length}`).join(", ");
  return (
    <Panel title="Shards" aside={<span class="fine">Leaders: {led}</span>}>
      <Table
        label="Shards"
        columns={[
          { name: "Shard" },
          { name: "Leader" },
          { name: "Term", class: "number" },
          { name: "Applied here", class: "number wide-only" },
          ...names.map((name) => ({ name, class: "number wide-only" })),
        ]}
      >
        {groups.map((group) => (
          <tr key={group.group}>
            <th scope="row">{group.group}</th>
            <td>{group.leader ?? <Badge tone="bad">No leader</Badge>}</td>
            <td class="number">{group.term}</td>
            <td class="number wide-only">{count(group.appliedIndex)}</td>
            {names.map((name) => {
              const lag = group.peers?.find((peer) => peer.name === name && peer.match > 0)?.lag;
              return (
                <td key={name} class="number wide-only">
                  {lag == null ? (
                    <span class="none">–</span>
                  ) : lag === 0 ? (
                    <span class="zero">up to date</span>
                  ) : (
                    `${count(lag)} behind`
                  )}
                </td>
              );
            })}
          </tr>
        ))}
      </Table>
    </Panel>
  );
}
