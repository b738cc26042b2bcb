/** The files of a task's result. */
import type { JSX } from "preact";

import { bytes } from "../format";
import { urlOf } from "../http";
import type { Artifact } from "../types";
import { Panel, Table } from "../ui/basics";
import { Icon } from "../ui/icons";

export function Artifacts({ id, artifacts }: { id: string; artifacts: readonly Artifact[] }): JSX.Element | null {
  if (artifacts.length === 0) return null;
  const columns = [{ name: "Name" }, { name: "Type", class: "wide-only" }, { name: "Size", class: "number" }];
  return (
    <Panel title="Artifacts">
      <Table label="Artifacts" columns={columns}>
        {artifacts.map((artifact) => (
          <tr key={artifact.name}>
            <th scope="row" class="artifact long">
              <Source id={id} artifact={artifact} />
            </th>
            <td class="long wide-only">{artifact.contentType}</td>
            <td class="number">{bytes(artifact.size)}</td>
          </tr>
        ))}
      </Table>
    </Panel>
  );
}

function Source({ id, artifact: { name, size, url } }: { id: string; artifact: Artifact }): JSX.Element {
  // The `url` of a stored artifact names the node that received it, which the browser may not reach.
  if (size !== undefined) {
    const path = `v1/codeq/tasks/${id}/artifacts/${name.split("/").map(encodeURIComponent).join("/")}`;
    return (
      <a href={urlOf(path, { consistency: "stale" })} download={name.split("/").at(-1)}>
        <Icon name="download" />
        {name}
      </a>
    );
  }
  // A worker chose the URL, and other schemes can run scripts.
  return (
    <>
      {/^https?:\/\//i.test(url) ? (
        <a href={url} target="_blank" rel="noreferrer">
          {name}
        </a>
      ) : (
        name
      )}
      <small class="under">{url}</small>
    </>
  );
}
