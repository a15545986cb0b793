/** `elect` campaigns in an election or observes its leaders. */
import { encodeText } from "../../host/text.ts";
import { GrpcStatus, RpcError } from "../../rpc/index.ts";
import { isJson, OUTPUT_OPTION, type ProgramCommand, type World } from "../command.ts";
import { EXIT, usageError, type ExitCode } from "../exit.ts";
import { RenewedLease, TTL_OPTION } from "../renewed-lease.ts";
import { jsonBytes, shown } from "../output.ts";
import { pause } from "../pause.ts";
import { REMOTE_OPTIONS, withRemote, type Remote } from "../remote.ts";

/** How long to keep reconnecting after the stream is lost or its token expires. */
const RESUME_MS = 30_000;
const RETRY_MS = 200;

export const elect: ProgramCommand = {
  spec: {
    name: "elect",
    summary:
      "Campaign in ELECTION and lead until interrupted. Reports when elected, and publishes VALUE to observers. With --listen, only observe the election.",
    words: [{ name: "election" }, { name: "value", optional: true }],
    options: [
      { name: "listen", short: "l", kind: "flag", help: "Print the current leader and each leader change" },
      TTL_OPTION,
      OUTPUT_OPTION,
      ...REMOTE_OPTIONS,
    ],
  },
  run: async (line, world) => {
    const name = line.word("election");
    const value = line.optionalWord("value");
    if (name === "") throw usageError("ELECTION is empty");
    if (line.flag("listen") && value !== undefined) throw usageError("--listen takes no VALUE");
    if (!line.flag("listen") && value === undefined)
      throw usageError("VALUE is missing: the others see it while this process leads");
    const json = isJson(line, world);
    return withRemote(line, world, async (remote) => {
      return value === undefined
        ? await observe(remote, name, json, world)
        : await campaign(remote, { name, value, ttl: line.number("ttl") }, json, world);
    });
  },
};

async function observe(remote: Remote, election: string, json: boolean, world: World): Promise<ExitCode> {
  const { signal } = world;
  const name = encodeText(election);
  let shownRevision = 0;
  /** When the last working stream was lost. */
  let lostAt: number | undefined;
  while (!signal.aborted) {
    let isServed = false;
    try {
      // etcd gives no reason when it rejects the stream, but does for this call.
      await remote.call("v3electionpb.Election", "Leader", { name }).catch((error: unknown) => {
        if (!RpcError.is(error) || !error.message.endsWith("election: no leader")) throw error;
      });
      isServed = true;
      for await (const { kv } of remote.stream("v3electionpb.Election", "Observe", { name }, { signal })) {
        // A new stream may repeat the last leader that was printed.
        if (kv === undefined || kv.mod_revision === shownRevision) continue;
        shownRevision = kv.mod_revision;
        const leader = { key: jsonBytes(kv.key), value: jsonBytes(kv.value) };
        await world.print(json ? `${JSON.stringify(leader)}\n` : `${shown(kv.key)}\n${shown(kv.value)}\n`);
      }
      throw new RpcError(GrpcStatus.UNAVAILABLE, "the server ended the stream");
    } catch (error) {
      if (signal.aborted) break;
      if (isServed) lostAt = performance.now();
      const isGone = RpcError.is(error) && error.code === GrpcStatus.UNAVAILABLE;
      if (!isGone || lostAt === undefined || performance.now() - lostAt > RESUME_MS) throw error;
      await pause(RETRY_MS, signal);
    }
  }
  return EXIT.done;
}

async function campaign(
  remote: Remote,
  { name, value, ttl }: { readonly name: string; readonly value: string; readonly ttl: number | undefined },
  json: boolean,
  world: World,
): Promise<ExitCode> {
  const held = await RenewedLease.begin(remote, world, ttl);
  try {
    const request = { name: encodeText(name), lease: held.lease, value: encodeText(value) };
    const answer = await held
      .ask(() =>
        remote.call("v3electionpb.Election", "Campaign", request, { signal: held.signal, timeoutMs: Number.POSITIVE_INFINITY }),
      )
      .catch((error: unknown) => {
        if (world.signal.aborted) return undefined;
        throw held.isLost ? held.lost(name) : error;
      });
    if (answer === undefined) return EXIT.no;
    const key = answer.leader?.key ?? new Uint8Array(0);
    const leader = { key: jsonBytes(key), value, token: answer.leader?.rev };
    await world.print(json ? `${JSON.stringify(leader)}\n` : `${shown(key)}\n${value}\n`);
    await held.ended;
    if (held.isLost) throw held.lost(name);
    return EXIT.done;
  } finally {
    await held.release();
  }
}
