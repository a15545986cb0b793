/**
 * The server pairs for differential tests. One pairs a real etcd with this server running
 * in-process. The others are stoppable processes with one or more members.
 */
import type { Pair } from "./differential-run.ts";
import { startEtcd, Servers } from "./servers.ts";
import { Side, type SideOptions } from "./differential-side.ts";
import { ETCDS, startServed, WireClient, type CleanupScope, type Etcd } from "./wire.ts";

/** Tracks what was started for a pair and stops it in reverse order. */
class CleanupStack implements CleanupScope {
  readonly #callbacks: (() => unknown)[] = [];

  after(callback: () => unknown): void {
    this.#callbacks.push(callback);
  }

  async run(): Promise<void> {
    for (const callback of this.#callbacks.toReversed()) await callback();
  }
}

function createPair(cleanups: CleanupStack, sides: Omit<Pair, "close">): Pair {
  const { theirs, ours } = sides;
  return {
    ...sides,
    close: async () => {
      theirs.close();
      ours.close();
      await cleanups.run();
    },
  };
}

/**
 * Opens a fresh etcd and an in-process, in-memory instance of this server. `createClient` creates the
 * client for this server.
 */
export async function openPair(
  { version, program }: Etcd = ETCDS[0]!,
  createClient: (cleanups: CleanupScope, address: string) => WireClient = (cleanups, address) =>
    new WireClient(cleanups, address),
): Promise<Pair> {
  const cleanups = new CleanupStack();
  const [theirs, { address }] = await Promise.all([startEtcd(cleanups, program), startServed(cleanups)]);
  return createPair(cleanups, {
    version,
    members: 1,
    canStop: false,
    theirs: new Side(() => new WireClient(cleanups, theirs), { isStrict: false }),
    ours: new Side(() => createClient(cleanups, address), { isStrict: true }),
  });
}

/**
 * Opens fresh on-disk processes. `getControls` returns the controls for stopping and starting this
 * server's processes.
 */
export async function openProcesses(
  members: number,
  getControls: (servers: Servers) => Pick<Servers, "start" | "stop"> = (servers) => servers,
): Promise<Pair> {
  const cleanups = new CleanupStack();
  try {
    const [theirs, ours] = await Promise.all([
      Servers.start(cleanups, "etcd", members),
      Servers.start(cleanups, "ours", members),
    ]);
    const side = (servers: Servers, options: Pick<SideOptions, "isStrict" | "servers">): Side =>
      new Side((member) => new WireClient(cleanups, servers.addresses[member]!), { members, ...options });
    return createPair(cleanups, {
      version: "3.4",
      members,
      canStop: true,
      theirs: side(theirs, { isStrict: false, servers: theirs }),
      ours: side(ours, { isStrict: true, servers: getControls(ours) }),
    });
  } catch (error) {
    await cleanups.run();
    throw error;
  }
}
