/** Whose tasks the pages show, and what the user may do with them. */
import { allows, me } from "./live";
import type { PermissionName } from "./names";
import { ALL_TENANTS, addressedTenant, chosenTenant } from "./router";
import type { Permission } from "./types";

/** Whether the token administers every tenant. */
export function isOperator(): boolean {
  const who = me.value;
  return who !== undefined && who.signIn !== "none" && ["operator", "admin"].includes(who.clusterRole ?? "");
}

/** Whether the user can act in more than one tenant. */
export const choosesTenant = (): boolean => isOperator() || me.value?.tenants !== undefined;

/** Whether lists show all tenants: an operator has chosen that, or has no tenant and has chosen none. */
export const isAllTenants = (): boolean =>
  isOperator() && (addressedTenant === ALL_TENANTS || me.value?.tenantId === "");

/** The tenant whose tasks the pages show, unless they show all. */
export const shownTenant = (): string | undefined =>
  isAllTenants() ? undefined : (chosenTenant ?? me.value?.tenantId);

/** Whether the samples count what the lists show. They count the tenant of the token, or all tenants if it has none. */
export const samplesFit = (): boolean => isAllTenants() === (me.value?.tenantId === "");

/** The parameter for lists that can show all tenants. */
export const tenantsQuery = (): { tenant?: string } => (isAllTenants() ? { tenant: ALL_TENANTS } : {});

/** The parameters that find queues by a part of their name. The list of all tenants knows only its beginning. */
export const queuesNamed = (text: string): Record<string, string> =>
  isAllTenants() ? { ...tenantsQuery(), prefix: text } : { search: text };

/** Like `allows`, for the tenants that the pages show. The server changes tasks of one tenant at a time. */
export function permissionFor(name: PermissionName): Permission {
  if (!isAllTenants()) return allows(name);
  if (name === "view" || name === "viewPayloads") return { allowed: true };
  return name.startsWith("cluster") ? allows(name) : { allowed: false, reason: "choose one tenant first" };
}

/** Why the user may not do something, as a sentence for a button or field. */
export function refusalOf(name: PermissionName): string | undefined {
  const { allowed, reason } = permissionFor(name);
  return allowed ? undefined : `Not allowed: ${reason ?? "your token lacks the permission"}`;
}

/** The parameter that adds the beginnings of the payloads to a list of tasks, if the token shows them. */
export const previewQuery = (): { include?: string } =>
  permissionFor("viewPayloads").allowed ? { include: "preview" } : {};
