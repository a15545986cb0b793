/** What surrounds every screen: navigation, keyboard shortcuts, the connection's state, dialogs and confirmations. */
import { useEffect, useErrorBoundary, useLayoutEffect, useMemo, useRef } from "preact/hooks";
import { ClusterScreen } from "./cluster/cluster-screen.tsx";
import { SlowScreen } from "./cluster/slow-screen.tsx";
import { ActionButton, dialog, Dialog, DialogButton, resumeDialog } from "./components/controls.tsx";
import { Icon } from "./components/icon.tsx";
import { Badge, Header, Notice, type Children, LinkButton, Button } from "./components/layout.tsx";
import { LeasesScreen } from "./cluster/leases-screen.tsx";
import { toSentence } from "./formats/units.ts";
import { ChangesScreen } from "./keys/changes-screen.tsx";
import { KeysScreen } from "./keys/keys-screen.tsx";
import { logOut } from "./login.tsx";
import { toast, useCall } from "./state/query.ts";
import { linkTo, navigate, route } from "./state/route.ts";
import { useSession } from "./state/session.ts";
import { toggleTheme } from "./theme.ts";
import type { ScreenEntry } from "./components/slot.tsx";
import { UI_FEATURES } from "../../features/ui.tsx";

/** How long a confirmation stays on screen. */
const TOAST_MS = 6_000;
const LEASES: ScreenEntry = { id: "leases", title: "Leases", icon: "hourglass", shortcut: "e", Screen: LeasesScreen };
const SECTIONS: Record<string, readonly ScreenEntry[]> = {
  Health: [
    { id: "cluster", title: "Cluster", icon: "cluster", shortcut: "c", Screen: ClusterScreen },
    { id: "slow", title: "Slow requests", icon: "clock", shortcut: "r", Screen: SlowScreen },
  ],
  Data: [
    { id: "keys", title: "Keys", icon: "key", shortcut: "k", Screen: KeysScreen },
    { id: "changes", title: "Live changes", icon: "pulse", shortcut: "w", Screen: ChangesScreen },
  ],
  Coordination: UI_FEATURES.flatMap(({ screen }) => screen ?? []).toSpliced(1, 0, LEASES),
};
const SCREENS = Object.entries(SECTIONS).flatMap(([section, screens]) => screens.map((screen) => ({ ...screen, section })));

export const Logo = () => (
  <span class="logo">
    <img src="?file=icon.svg" alt="" /> d-engine
  </span>
);

export function Shell({ connectionError }: { connectionError: Error | undefined }) {
  const { user, member, version, isAdmin, isReadOnly, canLogOut } = useSession();
  const screens = SCREENS.filter(({ id }) => isAdmin || id !== "slow");
  const { screen } = route.use();
  const current = screens.find(({ id }) => id === screen);
  const main = useRef<HTMLElement>(null);
  useShortcuts();
  // Before the first render, which must not show another user's dialog.
  useMemo(() => resumeDialog(user), [user]);
  useLayoutEffect(() => {
    document.title = `${current?.title ?? "Not found"} · ${member} · d-engine`;
    document.querySelector('[aria-current="page"]')?.scrollIntoView({ inline: "center", block: "nearest" });
    scrollTo(0, 0);
    main.current!.focus({ preventScroll: true });
  }, [current]);
  return (
    <div class="shell">
      <header class="sidebar">
        <Logo />
        <nav aria-label="Screens">
          {screens.map(({ id, section, title, icon }, at) => (
            <>
              {section !== screens[at - 1]?.section && <small>{section}</small>}
              <a href={linkTo(id)} aria-current={id === screen ? "page" : undefined}>
                <Icon name={icon} /> {title}
              </a>
            </>
          ))}
        </nav>
        <div class="account">
          <div class="row">
            {user && <strong>{user}</strong>}
            {isReadOnly && <Badge tone="info">read-only</Badge>}
            {canLogOut && (
              <ActionButton action={logOut} done="Logged out">
                Log out
              </ActionButton>
            )}
          </div>
          <div class="row">
            <button type="button" aria-label="Switch theme" title="Switch theme" onClick={toggleTheme}>
              <Icon name="theme" />
            </button>
            <span class="desktop">
              <DialogButton opens={<Shortcuts />}>Shortcuts</DialogButton>
            </span>
            <small class="desktop">v{version}</small>
          </div>
        </div>
      </header>
      <main ref={main} class="stack" tabIndex={-1} data-stale={connectionError !== undefined}>
        <ConnectionNotice error={connectionError} />
        <ErrorBoundary key={screen}>
          {current ? (
            <current.Screen />
          ) : (
            <Header title="Not found" about="This screen does not exist, or requires the root role." />
          )}
          {!isAdmin && current?.section === "Coordination" && <small>Only entries whose keys you may read are listed.</small>}
          <Overlays />
        </ErrorBoundary>
      </main>
    </div>
  );
}

/** Any client can write the keys of locks and schedules, so a screen may receive data that it cannot show. */
function ErrorBoundary({ children }: Children) {
  const [error, reset] = useErrorBoundary();
  if (!error) return children;
  return (
    <Notice tone="bad" action={<Button onClick={reset}>Try again</Button>}>
      This screen failed: {String(error)}
    </Notice>
  );
}

function ConnectionNotice({ error }: { error: Error | undefined }) {
  const { member } = useSession();
  const members = useCall("members", {}).data?.members ?? [];
  if (error === undefined) return null;
  const links = members.flatMap(({ name, clientAddresses }) => {
    const url = clientAddresses.find((address) => /^https?:\/\//.test(address));
    return name === member || url === undefined ? [] : <LinkButton href={url + location.hash}>Open {name}</LinkButton>;
  });
  return (
    <Notice tone="bad" action={links}>
      <strong>Reconnecting to {member}.</strong> {toSentence(error.message)} What you see may be out of date.
    </Notice>
  );
}

function Overlays() {
  const message = toast.use();
  useEffect(() => {
    const timer = message?.isError ? undefined : setTimeout(() => toast.set(undefined), TOAST_MS);
    return () => clearTimeout(timer);
  }, [message]);
  return (
    <>
      {dialog.use()}
      <div class="toasts" role="status">
        {message && (
          <div class={`notice ${message.isError ? "bad" : "good"}`}>
            <div>{message.text}</div>
            <Button onClick={() => toast.set(undefined)}>Dismiss</Button>
          </div>
        )}
      </div>
    </>
  );
}

function useShortcuts(): void {
  useEffect(() => {
    let previous = "";
    const onKeyDown = (event: KeyboardEvent) => {
      if (event.ctrlKey || event.metaKey || event.altKey || dialog.value || (event.target as Element).matches("input, textarea"))
        return;
      const target = SCREENS.find(({ shortcut }) => previous === "g" && shortcut === event.key);
      previous = event.key;
      if (target) navigate(linkTo(target.id));
      else if (event.key === "/") document.querySelector<HTMLElement>('[type="search"]')?.focus();
      else if (event.key === "?") dialog.set(<Shortcuts />);
      else return;
      event.preventDefault();
    };
    addEventListener("keydown", onKeyDown);
    return () => removeEventListener("keydown", onKeyDown);
  }, []);
}

function Shortcuts() {
  const rows = [
    ...SCREENS.map(({ title, shortcut }) => [title, "g", shortcut]),
    ["Search or filter", "/"],
    ["Move in the tree", "↑", "↓", "←", "→"],
    ["Close a dialog", "Esc"],
    ["Show this list", "?"],
  ];
  return (
    <Dialog title="Keyboard shortcuts">
      <dl class="shortcuts">
        {rows.map(([name, ...keys]) => (
          <div class="row between">
            <dt>{name}</dt>
            <dd>
              {keys.map((key) => (
                <kbd>{key}</kbd>
              ))}
            </dd>
          </div>
        ))}
      </dl>
    </Dialog>
  );
}
