/** Signing in with a token, or at an identity provider. The server keeps the token in a cookie that scripts cannot read. */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";

import { type Problem, problemOf, send } from "../http";
import { RENEW_AGAIN_MS, endedBy } from "../session";
import { finishSso, readIssuer, returnFromSso, startSso } from "../sso";
import { Button, Failed, Loading } from "../ui/basics";

interface Props {
  onSignIn: () => void;
  /** Why the previous sign-in has failed. */
  failure?: Problem;
}

export function SignIn({ onSignIn, failure }: Props): JSX.Element {
  const [token, setToken] = useState("");
  const [problem, setProblem] = useState(failure);
  const [busy, setBusy] = useState<"token" | "provider" | undefined>();
  const [offer, setOffer] = useState<{ issuer?: string | undefined }>();
  useEffect(() => {
    // If the request fails, the form for a token is still shown.
    readIssuer().then(
      (issuer) => setOffer({ issuer }),
      () => setOffer({}),
    );
  }, []);

  // The session continues by itself when its provider is back.
  const isWaiting = endedBy.value?.code === "sso_unavailable";
  useEffect(() => {
    if (!isWaiting) return;
    const timer = setInterval(onSignIn, RENEW_AGAIN_MS);
    return () => clearInterval(timer);
  }, [isWaiting, onSignIn]);

  const attempt = async (way: typeof busy, act: () => Promise<void>): Promise<void> => {
    setBusy(way);
    setProblem(undefined);
    try {
      await act();
    } catch (error) {
      setProblem(problemOf(error));
    }
    setBusy(undefined);
  };
  const submit = (event: Event): void => {
    event.preventDefault();
    void attempt("token", async () => {
      await send("POST", "ui/login", { body: { token: token.trim() } });
      onSignIn();
    });
  };
  if (offer === undefined) return <Loading />;
  const { issuer } = offer;
  const shown = problem ?? endedBy.value;
  return (
    <main class="alone">
      <form class="panel sign-in" onSubmit={submit}>
        <img src="icon.svg" alt="" width="40" height="40" />
        <h1>Sign in to codeq</h1>
        <p>{location.host}</p>
        {shown !== undefined && <Failed problem={shown} />}
        {issuer !== undefined && (
          <>
            <div class="provider">
              <Button
                kind="primary"
                isBusy={busy !== undefined}
                onClick={() => attempt("provider", () => startSso(false))}
              >
                {busy === "provider" ? "Connecting…" : "Sign in with single sign-on"}
              </Button>
              <p class="fine">You continue at {new URL(issuer).host}.</p>
              <Button
                kind="quiet"
                isBusy={busy !== undefined}
                onClick={() => attempt("provider", () => startSso(true))}
              >
                Use another account
              </Button>
            </div>
            <p class="or">or</p>
          </>
        )}
        <input type="text" name="username" autocomplete="username" value="codeq" readOnly hidden />
        <label class="field">
          <span>Token</span>
          <input
            type="password"
            name="password"
            autocomplete="current-password"
            required
            value={token}
            onInput={(event) => setToken(event.currentTarget.value)}
          />
          <small>
            A token of a viewer, producer or administrator, or one with a cluster role. Tokens of workers only show
            their own queues.
          </small>
        </label>
        <Button type="submit" kind={issuer === undefined ? "primary" : undefined} isBusy={busy !== undefined}>
          {busy === "token" ? "Signing in…" : issuer === undefined ? "Sign in" : "Sign in with the token"}
        </Button>
      </form>
    </main>
  );
}

/** The page to which the identity provider sends the browser back. */
export function Callback(): JSX.Element {
  const [failure, setFailure] = useState<Problem | undefined>();
  useEffect(() => {
    finishSso().then(returnFromSso, (error: unknown) => setFailure(problemOf(error)));
  }, []);
  return failure === undefined ? <Loading /> : <SignIn onSignIn={returnFromSso} failure={failure} />;
}
