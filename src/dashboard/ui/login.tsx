/** Logs in to the standalone server, with a password or with a token from an identity provider. */
import { useState } from "preact/hooks";
import { Form, Field } from "./components/controls.tsx";
import { Notice } from "./components/layout.tsx";
import { toSentence } from "./formats/units.ts";
import { bearerToken, call, post } from "./state/api.ts";
import { useAction } from "./state/query.ts";

export async function logOut(): Promise<void> {
  await post("logout", {});
  // Reloading discards the token and everything that this user has seen.
  location.reload();
}

export function Login() {
  const [usesToken, setUsesToken] = useState(false);
  const [error, setError] = useState<string>();
  const [isBusy, run] = useAction(setError);
  const logIn = async (field: (name: string) => string) => {
    bearerToken.set(usesToken ? field("token").replaceAll(/[^!-~]/g, "") : undefined);
    if (!usesToken) await post("login", { name: field("name"), password: field("password") });
    await call("session", {});
    return undefined;
  };
  return (
    <Form class="stack" onSubmit={(field) => run(() => logIn(field))}>
      <p class="muted">This cluster requires authentication.</p>
      {usesToken ? (
        <Field key="token" label="Token" name="token" type="password" required autocomplete="off" />
      ) : (
        <>
          <Field label="User" name="name" required autofocus autocomplete="username" autocapitalize="off" />
          <Field label="Password" name="password" type="password" required autocomplete="current-password" />
        </>
      )}
      {error && <Notice tone="bad">{toSentence(error)}</Notice>}
      <button class="primary" aria-busy={isBusy}>
        Log in
      </button>
      <button type="button" class="quiet" onClick={() => setUsesToken(!usesToken)}>
        Use a {usesToken ? "password" : "token"} instead
      </button>
    </Form>
  );
}
