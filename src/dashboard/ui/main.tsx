/** The entry point of the dashboard's page. */
import { render } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";
import { Loaded, OutageAdvice } from "./components/layout.tsx";
import { Login } from "./login.tsx";
import { Logo, Shell } from "./shell.tsx";
import { hasCode } from "./state/api.ts";
import { useQuery } from "./state/query.ts";
import { loadSession, SessionContext } from "./state/session.ts";
import { restoreTheme } from "./theme.ts";
import { FeaturesContext } from "./components/slot.tsx";
import { UI_FEATURES } from "../../features/ui.tsx";
import { SESSION_POLL_MS } from "./limits.ts";

function App() {
  // The login form does not poll, because every denied call is audited.
  const [polls, setPolls] = useState(true);
  const { data: session, error } = useQuery("session", loadSession, polls ? SESSION_POLL_MS : undefined);
  const needsLogin = hasCode(error, "UNAUTHENTICATED");
  useLayoutEffect(() => setPolls(!needsLogin), [needsLogin]);
  if (session === undefined || needsLogin || hasCode(error, "PERMISSION_DENIED"))
    return (
      <main class="card entrance stack">
        <h1>
          <Logo />
        </h1>
        {needsLogin ? <Login /> : <Loaded query={{ error }}>{() => null}</Loaded>}
        {(hasCode(error, "UNAVAILABLE") || hasCode(error, "TIMEOUT")) && <OutageAdvice />}
      </main>
    );
  return (
    <SessionContext.Provider value={session}>
      <Shell key={session.user} connectionError={error} />
    </SessionContext.Provider>
  );
}

restoreTheme();
render(
  <FeaturesContext.Provider value={UI_FEATURES}>
    <App />
  </FeaturesContext.Provider>,
  document.querySelector("#app")!,
);
