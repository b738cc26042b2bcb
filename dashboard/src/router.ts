/** The address of the page: `path` below the base, without a slash in front, and `query`. Links are ordinary links relative to the base. */
import { signal } from "@preact/signals";

export interface Place {
  path: string;
  query: URLSearchParams;
}

const base = new URL(document.baseURI).pathname;

function current(): Place {
  return { path: location.pathname.slice(base.length), query: new URLSearchParams(location.search) };
}

export const ALL_TENANTS = "*";

/**
 * The tenant that the user has chosen, or `ALL_TENANTS`. Every address has it, so that links and the browser's history keep it.
 * Another tenant loads the page again, which drops all data of this one.
 */
export const addressedTenant: string | undefined = current().query.get("tenant") ?? undefined;

/** `addressedTenant`, if it is one tenant. */
export const chosenTenant = addressedTenant === ALL_TENANTS ? undefined : addressedTenant;

export const place = signal<Place>(current());

/** Builds the address of a page from the segments of its path and its query. Empty values are left out. */
export function to(
  segments: readonly string[],
  query: Record<string, string | readonly string[] | undefined> = {},
): string {
  const search = new URLSearchParams();
  for (const [name, value] of Object.entries({ ...query, tenant: query.tenant ?? addressedTenant })) {
    for (const one of typeof value === "string" ? [value] : (value ?? [])) if (one !== "") search.append(name, one);
  }
  const path = segments.map(encodeURIComponent).join("/");
  return search.size === 0 ? path || "./" : `${path}?${search}`;
}

export function go(address: string, how: "push" | "replace" = "push"): void {
  const url = new URL(address, document.baseURI);
  const tenant = url.searchParams.get("tenant") ?? addressedTenant;
  if (tenant !== addressedTenant) {
    if (how === "push") location.assign(url);
    else location.replace(url);
    return;
  }
  if (tenant !== undefined) url.searchParams.set("tenant", tenant);
  if (how === "push" && url.href !== location.href) history.pushState(null, "", url);
  else history.replaceState(null, "", url);
  place.value = current();
}

/** The address of this page in another tenant. Without `keepsItem`, the page of one item leads to its list. */
export function inTenant(tenant: string, keepsItem = false): string {
  const { path, query } = place.value;
  const others = new URLSearchParams(query);
  others.delete("cursor");
  others.set("tenant", tenant);
  return `${keepsItem ? path : (path.split("/")[0] ?? "")}?${others}`;
}

export const actIn = (tenant: string): void => go(inTenant(tenant));

/** Changes the query of this page. */
export function setQuery(
  change: Record<string, string | readonly string[] | undefined>,
  how: "push" | "replace" = "push",
): void {
  const query = new URLSearchParams(place.peek().query);
  for (const [name, value] of Object.entries(change)) {
    query.delete(name);
    for (const one of typeof value === "string" ? [value] : (value ?? [])) if (one !== "") query.append(name, one);
  }
  go(query.size === 0 ? place.peek().path || "./" : `${place.peek().path}?${query}`, how);
}

/** Follows links within the dashboard without loading the page again. */
export function listen(): void {
  addEventListener("popstate", () => {
    place.value = current();
  });
  document.addEventListener("click", (event) => {
    const link = event.target instanceof Element ? event.target.closest("a") : null;
    if (link === null || event.defaultPrevented || event.button !== 0) return;
    if (event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
    if (link.target !== "" || link.hasAttribute("download") || link.origin !== location.origin) return;
    if (!link.pathname.startsWith(base) || link.pathname.endsWith(".txt")) return;
    event.preventDefault();
    go(link.href);
  });
}
