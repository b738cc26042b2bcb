/** A real OpenID Connect provider, `oidc-provider`, on a free loopback port. It sends no CORS headers. */
import { createHash, generateKeyPairSync, sign } from "node:crypto";
import { type IncomingMessage, type ServerResponse, createServer } from "node:http";
import type { AddressInfo } from "node:net";

import Provider, { type ClientMetadata, type Configuration } from "oidc-provider";

/** The clients, by the way in which they authenticate. The secret needs escapes. */
export const CLIENTS = { confidential: "codeq-dashboard", public: "codeq-public" };
export const CLIENT_SECRET = "a secret: with +, % and ~";
/** The audience of access tokens that are JSON Web Tokens. */
export const API = "urn:codeq:api";

const KEY = generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey;

const FORM = `<!doctype html><title>Identity provider</title><h1>Identity provider</h1>
<form><input name="account" aria-label="Account"><button>Continue</button><button name="deny" value="1">Deny</button></form>`;

export class IdentityProvider {
  /** The claims of the accounts, by their names. Tests change them. */
  readonly accounts = new Map<string, Record<string, unknown>>();
  /** Life of new tokens, in seconds. */
  tokenSeconds = 3600;
  /** While it is set, the provider closes all connections without an answer. */
  isAway = false;
  /** The types of the grants that the provider has answered with tokens, and `revoked` for each revoked grant. */
  readonly events: string[] = [];

  private provider: Provider | undefined;
  private readonly server = createServer((request, response) => {
    if (this.isAway || this.provider === undefined) request.socket.destroy();
    else if (request.url?.startsWith("/interaction/") === true) void interact(this.provider, request, response);
    else void this.provider.callback()(request, response);
  });

  /** Listens, so that the URL is known. The provider answers after `register`. */
  static async start(): Promise<IdentityProvider> {
    const identity = new IdentityProvider();
    await new Promise<void>((done) => identity.server.listen(0, "127.0.0.1", done));
    return identity;
  }

  /** The issuer. For a browser, `localhost` is another site than the `127.0.0.1` of the nodes. */
  get url(): string {
    return `http://localhost:${(this.server.address() as AddressInfo).port}`;
  }

  /** Registers the dashboards at these URLs. Earlier sessions, accounts and events are forgotten. */
  register(dashboards: readonly string[], changes: Configuration = {}): void {
    const client: Partial<ClientMetadata> = {
      redirect_uris: dashboards.map((url) => `${url}/ui/sso/callback`),
      grant_types: ["authorization_code", "refresh_token"],
    };
    const clients: ClientMetadata[] = [
      { ...client, client_id: CLIENTS.confidential, client_secret: CLIENT_SECRET },
      { ...client, client_id: CLIENTS.public, token_endpoint_auth_method: "none" },
    ];
    this.provider = new Provider(this.url, { ...this.configuration(), ...changes, clients });
    // This library omits `at_hash` in the code flow, where it is optional. The setting `userInfo` requires it.
    this.provider.use(async (context, next) => {
      await next();
      const tokens = context.body as { id_token?: string; access_token: string } | undefined;
      if (tokens?.id_token === undefined) return;
      const hash = createHash("sha256").update(tokens.access_token).digest().subarray(0, 16).toString("base64url");
      tokens.id_token = changed(tokens.id_token, () => ({ at_hash: hash }));
    });
    this.provider.on("grant.success", (context) => this.events.push(String(context.oidc.params?.grant_type)));
    this.provider.on("grant.revoked", () => this.events.push("revoked"));
    this.accounts.clear();
    this.events.length = 0;
    this.tokenSeconds = 3600;
    this.isAway = false;
  }

  /** The same token as if it had been issued two hours ago, so that no test waits for an expiry. */
  aged(token: string): string {
    return changed(token, ({ iat, exp }) => ({ iat: iat - 7200, exp: exp - 7200 }));
  }

  async stop(): Promise<void> {
    this.server.closeAllConnections();
    await new Promise((done) => this.server.close(done));
  }

  private configuration(): Configuration {
    const life = (): number => this.tokenSeconds;
    return {
      jwks: { keys: [{ ...KEY.export({ format: "jwk" }), kid: "one", alg: "RS256", use: "sig" }] },
      cookies: { keys: ["the key of the provider's cookies"] },
      claims: { email: ["email"], profile: ["name"], groups: ["groups"] },
      // As most providers do, put the claims of the scopes into the ID token.
      conformIdTokenClaims: false,
      findAccount: (_, id) => {
        const claims = this.accounts.get(id);
        return claims && { accountId: id, claims: () => ({ sub: id, email: `${id}@example.com`, ...claims }) };
      },
      extraTokenClaims: (_, token) => ("accountId" in token ? this.accounts.get(token.accountId) : undefined),
      pkce: { required: () => true },
      // The strictest choice: a refresh token that is used twice ends its session.
      rotateRefreshToken: true,
      clientBasedCORS: () => false,
      ttl: { IdToken: life, AccessToken: life, RefreshToken: 3600, Interaction: 3600, Session: 3600, Grant: 3600 },
      // The provider's own pages load fonts from the internet.
      renderError: (context, out) => void (context.body = out),
      features: {
        devInteractions: { enabled: false },
        rpInitiatedLogout: { enabled: false },
        revocation: { enabled: true },
        resourceIndicators: {
          useGrantedResource: () => true,
          getResourceServerInfo: () => ({ scope: "groups", audience: API, accessTokenFormat: "jwt" }),
        },
      },
    };
  }
}

/** Signs a token again, with some other claims. */
function changed(token: string, change: (claims: { iat: number; exp: number }) => object): string {
  const [header = "", payload = ""] = token.split(".");
  const claims = JSON.parse(Buffer.from(payload, "base64url").toString()) as { iat: number; exp: number };
  const message = `${header}.${Buffer.from(JSON.stringify({ ...claims, ...change(claims) })).toString("base64url")}`;
  return `${message}.${sign("sha256", Buffer.from(message), KEY).toString("base64url")}`;
}

/** Asks for an account, and consents to everything. */
async function interact(provider: Provider, request: IncomingMessage, response: ServerResponse): Promise<void> {
  const { prompt, params, session } = await provider.interactionDetails(request, response);
  const query = new URL(request.url ?? "", provider.issuer).searchParams;
  const accountId = query.get("account");
  if (prompt.name === "consent") {
    const grant = new provider.Grant({ accountId: session?.accountId, clientId: String(params.client_id) });
    grant.addOIDCScope(String(params.scope));
    grant.addResourceScope(API, "groups");
    await provider.interactionFinished(request, response, { consent: { grantId: await grant.save() } });
  } else if (query.has("deny")) {
    const refusal = { error: "access_denied", error_description: "the user has cancelled" };
    await provider.interactionFinished(request, response, refusal);
  } else if (accountId === null) response.writeHead(200, { "content-type": "text/html" }).end(FORM);
  else await provider.interactionFinished(request, response, { login: { accountId } });
}
