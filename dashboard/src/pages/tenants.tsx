/** The choice of a tenant, and what replaces a page that the token cannot show. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { choosesTenant, isAllTenants, isOperator } from "../access";
import { capital, plural } from "../format";
import { readTenants } from "../http";
import { me, now } from "../live";
import { useResource } from "../resource";
import { ALL_TENANTS, go, inTenant } from "../router";
import { Button, Empty, Failed, Loading } from "../ui/basics";
import { Dialog, openDialog } from "../ui/dialog";
import { Icon } from "../ui/icons";

const EVERY_MS = 10_000;
const TENANTS_SHOWN = 20;

/** The tenant in the navigation, with the way to another one. */
export function TenantButton(): JSX.Element | null {
  if (!choosesTenant()) return null;
  return (
    <button type="button" class="button tenant" onClick={chooseTenant}>
      <small>Tenant</small>
      <span>{tenantText()}</span>
      <Icon name="down" />
    </button>
  );
}

export function tenantText(): string {
  const own = me.value?.tenantId ?? "";
  return isAllTenants() ? "All tenants" : own === "" ? "No tenant" : own;
}

export function chooseTenant(): void {
  openDialog(() => <Dialog title="Choose a tenant">{isOperator() ? <Chooser hasAll /> : <OwnTenants />}</Dialog>);
}

/** Replaces a page that shows one tenant at a time. */
export function NeedsTenant({ title }: { title: string }): JSX.Element {
  return (
    <>
      <div class="title">
        <h1 tabIndex={-1}>{title}</h1>
      </div>
      <section class="panel" aria-label={title}>
        <Empty icon="shield" title="Choose a tenant">
          <p>This page shows one tenant at a time.</p>
          <Chooser hasAll={false} />
        </Empty>
      </section>
    </>
  );
}

/** Replaces a page that the token may not read. */
export function NoAccess({ title, reason = "" }: { title: string; reason: string | undefined }): JSX.Element {
  return (
    <>
      <div class="title">
        <h1 tabIndex={-1}>{title}</h1>
      </div>
      <section class="panel" aria-label={title}>
        <Empty icon="shield" title="Your token has no access to this page">
          <p>{capital(reason)}.</p>
        </Empty>
      </section>
    </>
  );
}

/** Lists the tenants in which the user has a role. */
function OwnTenants(): JSX.Element {
  return (
    <div class="tenants">
      <ul aria-label="Tenants">
        {me.value?.tenants?.map((tenant) => (
          <li key={tenant}>
            <a href={inTenant(tenant)}>
              <b class="long">{tenant}</b>
            </a>
          </li>
        ))}
      </ul>
    </div>
  );
}

/** Lists the tenants that have queues. Any other one can be typed. */
function Chooser({ hasAll }: { hasAll: boolean }): JSX.Element {
  const [text, setText] = useState("");
  const found = useResource("tenants", (signal) => readTenants(now.peek(), signal), EVERY_MS);
  const wanted = text.trim();
  const matching = found.value?.filter((tenant) => tenant.tenantId.includes(wanted)) ?? [];
  // A link to an item that named no tenant still leads to that item.
  const addressOf = (tenant: string): string => inTenant(tenant, isAllTenants());
  const submit = (event: Event): void => {
    event.preventDefault();
    if (wanted !== "") go(addressOf(wanted));
  };
  return (
    <form class="tenants" onSubmit={submit}>
      <div>
        <input
          aria-label="Name of a tenant"
          placeholder="Name of a tenant"
          autocomplete="off"
          spellcheck={false}
          required
          value={text}
          onInput={(event) => setText(event.currentTarget.value)}
        />
        <Button type="submit">Open</Button>
      </div>
      {found.problem !== undefined && <Failed problem={found.problem} retry={found.reload} />}
      {found.value === undefined && found.problem === undefined && <Loading rows={2} />}
      <ul aria-label="Tenants">
        {hasAll && wanted === "" && (
          <li>
            <a href={inTenant(ALL_TENANTS)}>
              <b>All tenants</b> <small>queues, tasks, dead letters and usage</small>
            </a>
          </li>
        )}
        {matching.slice(0, TENANTS_SHOWN).map(({ tenantId, queues, dead }) => (
          <li key={tenantId}>
            <a href={addressOf(tenantId)}>
              <b class="long">{tenantId}</b>{" "}
              <small>
                {plural(queues, "queue")}, {plural(dead, "dead letter")}
              </small>
            </a>
          </li>
        ))}
      </ul>
      {matching.length > TENANTS_SHOWN && (
        <p class="fine">Type a part of a name to find {plural(matching.length - TENANTS_SHOWN, "other tenant")}.</p>
      )}
    </form>
  );
}
