/** The browser's part of single sign-on: to the identity provider, and back. The server speaks the protocol and keeps the tokens from scripts. */
import { send } from "./http";
import { place } from "./router";
import type { SsoOffer, SsoRedirect } from "./types";

/** Time limit of a request for which the server calls the identity provider, up to three times. */
export const PROVIDER_MS = 40_000;

/** The key under which this tab remembers its page while it shows the provider's. */
const RETURN = "codeq.return";

/** Whether the identity provider has sent the browser here. */
export const isCallback = place.peek().path === "sso/callback";

/** The URL of the identity provider, if this node has one. */
export async function readIssuer(): Promise<string | undefined> {
  return (await send<SsoOffer>("GET", "ui/sso")).value.issuer;
}

/** Opens the page of the identity provider. */
export async function startSso(askForAccount: boolean): Promise<void> {
  const options = { body: { askForAccount }, timeoutMs: PROVIDER_MS };
  const { value } = await send<SsoRedirect>("POST", "ui/sso/start", options);
  if (!isCallback) sessionStorage.setItem(RETURN, location.href);
  location.assign(value.url);
}

/** Passes the provider's answer to the server. The address loses it first: a code works only once. */
export async function finishSso(): Promise<void> {
  const query = location.search.slice(1);
  history.replaceState(null, "", location.pathname);
  if (query !== "") await send("POST", "ui/sso/finish", { body: { query }, timeoutMs: PROVIDER_MS });
}

/** Opens the page that the user had asked for. It loads anew, because it can name a tenant. */
export function returnFromSso(): void {
  const address = sessionStorage.getItem(RETURN);
  sessionStorage.removeItem(RETURN);
  location.replace(address ?? document.baseURI);
}
