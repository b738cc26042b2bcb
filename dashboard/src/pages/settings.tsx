/** Preferences of this browser, and the settings that the server runs with. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { isOperator } from "../access";
import { readCluster } from "../http";
import { allows, me, server } from "../live";
import { prefer, preferences } from "../preferences";
import { useResource } from "../resource";
import type { Settings as ServerSettings } from "../types";
import { Button, Choice, Command, Fact, Facts, Failed, Loading, Panel, Table } from "../ui/basics";
import { chooseTenant, tenantText } from "./tenants";

export function Settings(): JSX.Element {
  const who = me.value;
  const { theme, times, shortcuts } = preferences.value;
  return (
    <>
      <div class="title">
        <h1 tabIndex={-1}>Settings</h1>
      </div>
      <div class="grid">
        <Panel title="This browser">
          <div class="body stack">
            <Preference name="Theme">
              <Choice
                label="Theme"
                value={theme}
                options={[
                  { value: "system", text: "System", icon: "system" },
                  { value: "light", text: "Light", icon: "sun" },
                  { value: "dark", text: "Dark", icon: "moon" },
                ]}
                onChange={(value) => prefer({ theme: value })}
              />
            </Preference>
            <Preference name="Times">
              <Choice
                label="Times"
                value={times}
                options={[
                  { value: "relative", text: "Relative" },
                  { value: "local", text: "Local" },
                  { value: "utc", text: "UTC" },
                ]}
                onChange={(value) => prefer({ times: value })}
              />
            </Preference>
            <label class="check">
              <input
                type="checkbox"
                checked={shortcuts}
                onChange={(event) => prefer({ shortcuts: event.currentTarget.checked })}
              />
              <span>
                Shortcuts of one letter (<kbd>?</kbd> lists them)
              </span>
            </label>
          </div>
        </Panel>
        <Panel title="About">
          <div class="body">
            <Facts>
              <Fact name="Node">{server.value?.node}</Fact>
              <Fact name="Version">codeq {server.value?.build}</Fact>
              <Fact name="Cluster">
                <code class="long">{who?.clusterId}</code>
              </Fact>
              <Fact name="Signed in as">
                {who?.signIn === "none" ? "Nobody: this server needs no token" : who?.subject}
                {who?.clusterRole !== undefined && <small> cluster role {who.clusterRole}</small>}
              </Fact>
              <Fact name="Tenant">
                {tenantText()}
                {isOperator() && (
                  <span class="small">
                    <Button kind="quiet" onClick={chooseTenant}>
                      Change
                    </Button>
                  </span>
                )}
              </Fact>
              <Fact name="Licences">
                <a href="licences.txt">Packages in this dashboard</a>
              </Fact>
            </Facts>
          </div>
        </Panel>
      </div>
      <OfServer />
    </>
  );
}

function Preference({ name, children }: { name: string; children: JSX.Element }): JSX.Element {
  return (
    <div class="preference">
      <span>{name}</span>
      {children}
    </div>
  );
}

const SHOWN = [
  { value: "changed", text: "Changed" },
  { value: "all", text: "All" },
] as const;

function OfServer(): JSX.Element {
  const permission = allows("clusterView");
  const found = useResource(
    "settings",
    async (signal) => (permission.allowed ? (await readCluster<ServerSettings>("settings", {}, signal)).settings : []),
    60_000,
  );
  const [search, setSearch] = useState("");
  const [shown, setShown] = useState<"changed" | "all">("changed");
  const wanted = search.toLowerCase();
  const rows = found.value?.filter(
    (setting) =>
      (shown === "all" || search !== "" || setting.origin !== "default") &&
      `${setting.name} ${setting.meaning}`.toLowerCase().includes(wanted),
  );
  return (
    <Panel
      title={`Settings of ${server.value?.node ?? "the server"}`}
      aside={<Choice label="Show" value={shown} options={SHOWN} onChange={setShown} />}
    >
      {!permission.allowed ? (
        <p class="body none">Not allowed: {permission.reason}</p>
      ) : found.value === undefined ? (
        found.problem === undefined ? (
          <Loading />
        ) : (
          <Failed problem={found.problem} retry={found.reload} />
        )
      ) : (
        <>
          <div class="body stack">
            <input
              type="search"
              class="search"
              placeholder="Find a setting"
              aria-label="Find a setting"
              value={search}
              onInput={(event) => setSearch(event.currentTarget.value)}
            />
          </div>
          <Table
            label="Settings"
            class="settings"
            columns={[{ name: "Setting" }, { name: "Value" }, { name: "Origin", class: "wide-only" }]}
          >
            {rows?.map((setting) => (
              <tr key={setting.name}>
                <th scope="row">
                  <code>{setting.name}</code>
                  <small>{setting.meaning}</small>
                </th>
                <td>{setting.value === "" ? <span class="none">none</span> : <code>{setting.value}</code>}</td>
                <td class="wide-only">
                  {setting.origin === "default" ? <span class="none">default</span> : setting.origin}
                </td>
              </tr>
            ))}
          </Table>
          <div class="body stack">
            <p class="fine">
              Settings change with flags, variables or the configuration file. This command prints them with their
              origins on the server's machine:
            </p>
            <Command label="Command that prints the settings" text="codeq config show --origin" />
          </div>
        </>
      )}
    </Panel>
  );
}
