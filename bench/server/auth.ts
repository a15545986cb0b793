/**
 * Measures the overhead of auth on puts and gets over gRPC. Two servers receive the same load in
 * alternating slices: one with auth disabled, the other with auth enabled and a signed token on
 * every call.
 */
import { generateKeyPairSync } from "node:crypto";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { Servers } from "../../src/server/test/servers.ts";
import { WireClient, type CleanupScope } from "../../src/server/test/wire.ts";
import type { BenchContext } from "../context.ts";
import { keyIndex, runLoad } from "../harness/load.ts";
import { median, round, summarize } from "../report.ts";
import { VALUE_BYTES } from "../harness/protocol.ts";

const AUTH = "etcdserverpb.Auth";
const KV = "etcdserverpb.KV";
const CALLERS = 100;
const PASSWORD = "correct horse";
const VALUE = Buffer.alloc(VALUE_BYTES, 1);
/** Ten keys per caller, under a per-caller prefix. */
const KEYS = Array.from({ length: CALLERS }, (_, caller) =>
  Array.from({ length: 10 }, (_, i) => Buffer.from(`/app/${caller}/${i}`)),
);
/** Either a single user on a few connections, or many users with one connection each. */
const POPULATIONS = [
  { name: "one user", connections: 10, userOf: () => "shared" },
  { name: "100 users", connections: CALLERS, userOf: (caller: number) => `user-${caller}` },
];

interface Side {
  readonly pid: number;
  readonly clients: readonly WireClient[];
  /** Call options by user. Empty while auth is disabled. */
  readonly callOptions: Map<string, { readonly headers: readonly string[] }>;
}

interface Slice {
  readonly perSecond: number;
  readonly serverUs: number;
  readonly clientUs: number;
}

export async function measureAuth({ directoryPrefix, quick, print, goals }: BenchContext): Promise<void> {
  const cleanups: (() => unknown)[] = [];
  const context = { after: (cleanup: () => unknown) => void cleanups.unshift(cleanup) };
  try {
    const [off, on] = [await startSide(context, directoryPrefix), await startSide(context, directoryPrefix)];
    await enableAuth(on);
    print(`\nAuth enabled (RS256 tokens) vs. disabled: ${CALLERS} callers over gRPC, one durable server each`);
    for (const population of POPULATIONS) {
      for (const call of ["put", "get"] as const) {
        for (const side of [off, on]) await measureSlice(side, population, call, quick ? 1 : 4);
        const pairs: { readonly off: Slice; readonly on: Slice }[] = [];
        const next = (side: Side): Promise<Slice> => measureSlice(side, population, call, 0.5);
        while (pairs.length < (quick ? 4 : 20))
          pairs.push({ off: await next(off), on: await next(on) }, { on: await next(on), off: await next(off) });
        for (const side of ["off", "on"] as const) {
          const formatMedian = (metric: keyof Slice): string => round(median(pairs.map((pair) => pair[side][metric])));
          const costs = `CPU time ${formatMedian("serverUs")} us in the server and ${formatMedian("clientUs")} us in the client`;
          print(`  ${call}, ${population.name}, auth ${side}: ${formatMedian("perSecond")} per second, ${costs}`);
        }
        const percentages = pairs.map((pair) => (100 * pair.on.perSecond) / pair.off.perSecond);
        goals.push(
          summarize(`${call} with auth on, ${population.name}`, percentages, {
            unit: "% of off",
            required: 95,
            comparison: "atLeast",
          }),
        );
      }
    }
  } finally {
    for (const cleanup of cleanups) await cleanup();
  }
}

async function startSide(context: CleanupScope, directoryPrefix: string): Promise<Side> {
  const keyFile = `${directoryPrefix}token.key`;
  const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2_048 });
  if (!existsSync(keyFile)) writeFileSync(keyFile, privateKey.export({ type: "pkcs8", format: "pem" }), { mode: 0o600 });
  const flags = () => ["--bcrypt-cost", "4", "--auth-token", `jwt,sign-method=RS256,priv-key=${keyFile},ttl=1h`];
  const servers = await Servers.start(context, "ours", 1, { directoryPrefix, flags });
  const clients = Array.from({ length: CALLERS }, () => new WireClient(context, servers.addresses[0]!));
  return { pid: servers.programs()[0]!.child.pid!, clients, callOptions: new Map() };
}

/** No caller is root: each user has a role that grants its own prefix. */
async function enableAuth({ clients: [client], callOptions }: Side): Promise<void> {
  const prefixes = new Map([["shared", "/app"], ...KEYS.map((_, caller) => [`user-${caller}`, `/app/${caller}`] as const)]);
  for (const [name, prefix] of prefixes) {
    const perm = { permType: 2, key: Buffer.from(`${prefix}/`), range_end: Buffer.from(`${prefix}0`) };
    await client!.call(AUTH, "RoleAdd", { name });
    await client!.call(AUTH, "RoleGrantPermission", { name, perm });
  }
  for (const name of ["root", ...prefixes.keys()]) {
    await client!.call(AUTH, "UserAdd", { name, password: PASSWORD });
    await client!.call(AUTH, "UserGrantRole", { user: name, role: name });
  }
  await client!.call(AUTH, "AuthEnable", {});
  for (const name of prefixes.keys()) {
    const { token } = await client!.call(AUTH, "Authenticate", { name, password: PASSWORD });
    callOptions.set(name, { headers: ["token", token] });
  }
}

async function measureSlice(
  side: Side,
  population: (typeof POPULATIONS)[number],
  call: "put" | "get",
  seconds: number,
): Promise<Slice> {
  const options = KEYS.map((_, caller) => side.callOptions.get(population.userOf(caller)) ?? {});
  const before = cpuTimeUs(side.pid);
  const result = await runLoad({ clients: CALLERS, seconds }, (caller, count) => {
    const client = side.clients[caller % population.connections]!;
    const key = KEYS[caller]![keyIndex(caller, count, 10)]!;
    return call === "put"
      ? client.call(KV, "Put", { key, value: VALUE }, options[caller])
      : client.call(KV, "Range", { key }, options[caller]);
  });
  const { failures, operations, cpuUs } = result;
  if (failures > 0) throw new Error("some calls failed, so the measurement is invalid");
  const serverUs = (cpuTimeUs(side.pid) - before) / operations;
  return { perSecond: operations / result.seconds, serverUs, clientUs: cpuUs / operations };
}

/** Returns the CPU time of all threads of a process, with 10 ms resolution. Linux only. */
function cpuTimeUs(pid: number): number {
  if (process.platform !== "linux") return Number.NaN;
  const fields = readFileSync(`/proc/${pid}/stat`, "latin1").split(") ").at(-1)!.split(" ");
  return (Number(fields[11]) + Number(fields[12])) * 10_000;
}
