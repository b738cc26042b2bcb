/** Signing in with a token. The server keeps it in a cookie that scripts cannot read. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { type Problem, problemOf, request } from "../http";
import { Button, Failed } from "../ui/basics";

export function SignIn({ onSignIn }: { onSignIn: () => void }): JSX.Element {
  const [token, setToken] = useState("");
  const [problem, setProblem] = useState<Problem | undefined>();
  const [isBusy, setBusy] = useState(false);
  const submit = async (event: Event): Promise<void> => {
    event.preventDefault();
    setBusy(true);
    setProblem(undefined);
    try {
      await request("POST", "ui/login", { body: { token: token.trim() } });
      onSignIn();
    } catch (error) {
      setProblem(problemOf(error));
      setBusy(false);
    }
  };
  return (
    <main class="alone">
      <form class="panel sign-in" onSubmit={submit}>
        <img src="icon.svg" alt="" width="40" height="40" />
        <h1>Sign in to codeq</h1>
        <p>{location.host}</p>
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
            A token of a producer or administrator, or one with a cluster role. Tokens of workers only show their own
            queues.
          </small>
        </label>
        {problem !== undefined && <Failed problem={problem} />}
        <Button type="submit" kind="primary" isBusy={isBusy}>
          {isBusy ? "Signing in…" : "Sign in"}
        </Button>
      </form>
    </main>
  );
}
