/** Commands for the stores of web sessions. None prints a session's ID or contents. */
import { Lister, parseListOptions } from "../../../client/listings/lister.ts";
import { scopeOf } from "../../../client/scope/scope.ts";
import { readWebSessionStores, WebSessionStore } from "../client/web-session-store.ts";
import type { FeatureCli } from "../../../cli/command.ts";
import { PAGE_OPTIONS, pageOf, pageResult } from "../../../cli/paging.ts";
import { namespacedCommand } from "../../../cli/client.ts";
import { formatRows, formatNameInNamespace, formatCountOf } from "../../../cli/output.ts";

const list = namespacedCommand("session-store list")
  .description("Show the size of each store of web sessions, and the size up to which it accepts new ones.")
  .addOptions(PAGE_OPTIONS)
  .runs(async (client, line, signal) => {
    const scope = scopeOf(client);
    const options = parseListOptions("webSessions", pageOf(line, signal));
    const json = await readWebSessionStores(new Lister(scope, scope.namespace), options);
    const rows = json.stores.map((store) => [formatNameInNamespace(store), store.sessions, store.bytes, store.maxBytes]);
    return pageResult(json, formatRows([["STORE", "SESSIONS", "BYTES", "MAX BYTES"], ...rows]));
  });

const clear = namespacedCommand("session-store clear <store>")
  .description("End all sessions of STORE, which logs out every user. Run it after a restore, which undoes logouts.")
  .option("--of-user <id>", "End only the sessions for which the store's userOf returned this ID")
  .runs(async (client, line, signal) => {
    const store = line.positional("store");
    const sessions = new WebSessionStore(scopeOf(client), store, { signal });
    const user = line.text("of-user");
    if (user !== undefined) {
      const ended = await sessions.destroyByUser(user);
      return { json: { ended }, text: `ended ${formatCountOf(ended, "session")}\n` };
    }
    const hint = (await sessions.list().next()).done ? " (it had no sessions; check its name with session-store list)" : "";
    await sessions.clear();
    return { json: { cleared: store }, text: `session store ${JSON.stringify(store)} is empty${hint}\n` };
  });

export const webSessionsCli: FeatureCli = { inspection: [list, clear] };
