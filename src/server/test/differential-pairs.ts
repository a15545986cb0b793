/**
 * The server pairs for differential tests. One pairs a real etcd with this server running
 * in-process. The others are stoppable processes with one or more members.
 */
import type { Pair } from "./differential-run.ts";
import { startEtcd, Servers } from "./servers.ts";
import { Side, type SideOptions } from "./differential-side.ts";
import { ETCDS, startServed, WireClient, type Ending, type Etcd } from "./wire.ts";

/** Tracks what was started for a pair and stops it in reverse order. */
class Endings implements Ending {
  readonly #ends: (() => unknown)[] = [];

  after(end: () => unknown): void {
    this.#ends.push(end);
  }

  async run(): Promise<void> {
    // oxlint-disable-next-line no-await-in-loop -- in the opposite order of their beginnings
    for (const end of this.#ends.toReversed()) await end();
  }
}

function pairOf(endings: Endings, sides: Omit<Pair, "close">): Pair {
  const { theirs, ours } = sides;
  return {
    ...sides,
    close: async () => {
      theirs.close();
      ours.close();
      await endings.run();
    },
  };
}

/**
 * Opens a fresh etcd and an in-process, in-memory instance of this server. `clientOf` creates the
 * client for this server.
 */
export async function openPair(
  { version, program }: Etcd = ETCDS[0]!,
  clientOf: (endings: Ending, address: string) => WireClient = (endings, address) => new WireClient(endings, address),
): Promise<Pair> {
  const endings = new Endings();
  const [theirs, { address }] = await Promise.all([startEtcd(endings, program), startServed(endings)]);
  return pairOf(endings, {
    version,
    members: 1,
    canStop: false,
    theirs: new Side(() => new WireClient(endings, theirs), { isStrict: false }),
    ours: new Side(() => clientOf(endings, address), { isStrict: true }),
  });
}

/**
 * Opens fresh on-disk processes. `controlOf` returns the controls for stopping and starting this
 * server's processes.
 */
export async function openProcesses(
  members: number,
  controlOf: (servers: Servers) => Pick<Servers, "start" | "stop"> = (servers) => servers,
): Promise<Pair> {
  const endings = new Endings();
  try {
    const [theirs, ours] = await Promise.all([Servers.start(endings, "etcd", members), Servers.start(endings, "ours", members)]);
    const side = (servers: Servers, options: Pick<SideOptions, "isStrict" | "servers">): Side =>
      new Side((member) => new WireClient(endings, servers.addresses[member]!), { members, ...options });
    return pairOf(endings, {
      version: "3.4",
      members,
      canStop: true,
      theirs: side(theirs, { isStrict: false, servers: theirs }),
      ours: side(ours, { isStrict: true, servers: controlOf(ours) }),
    });
  } catch (error) {
    await endings.run();
    throw error;
  }
}
