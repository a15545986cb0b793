/** The `endpoint` commands query each server individually, for example for its health. */
import { encodeText } from "../../host/text.ts";
import { ASKING_OPTIONS, remoteOf, splitEndpoints, type Remote } from "../remote.ts";
import { isDenied, isTokenRefused } from "../../api/refused-logins.ts";
import type { ProtoMessage } from "../../api/schema/messages.ts";
import type { CommandLine } from "../command-line.ts";
import { isJson, type ProgramCommand, type World } from "../command.ts";
import { EXIT, ExitError, exitOf, type ExitCode } from "../exit.ts";
import { size, table } from "../output.ts";

interface Asked<T> {
  readonly endpoint: string;
  readonly answer?: T;
  readonly error?: string;
  /** The exit status for the error, or "done" if there was none. */
  readonly code: ExitCode;
  readonly tookMs: number;
}

/** Returns "done" if all endpoints responded, and otherwise the status of the first failure. */
const worst = (found: readonly Asked<unknown>[]): ExitCode => found.find(({ code }) => code !== EXIT.done)?.code ?? EXIT.done;

/** Calls each endpoint separately or, with --cluster, every member. */
export async function atEach<T>(
  line: CommandLine,
  world: World,
  ask: (remote: Remote) => Promise<T>,
): Promise<readonly Asked<T>[]> {
  const first = remoteOf(line, world);
  let endpoints = first.endpoints;
  try {
    if (line.flag("cluster")) {
      const { members } = await first.call("etcdserverpb.Cluster", "MemberList", {});
      endpoints = members.flatMap(({ clientURLs }) => splitEndpoints(clientURLs.join(",")));
      const silent = members.filter(({ clientURLs }) => clientURLs.length === 0).map(({ ID, name }) => (name === "" ? ID : name));
      if (silent.length > 0) world.say(`skipping members that advertise no client URLs: ${silent.join(", ")}`);
      if (endpoints.length === 0)
        throw new ExitError(EXIT.refused, "no member advertises client URLs: specify the servers with --endpoints");
    }
  } finally {
    await first.close();
  }
  return Promise.all(
    endpoints.map(async (endpoint) => {
      const remote = remoteOf(line, world, [endpoint]);
      const started = performance.now();
      try {
        const answer = await ask(remote);
        return { endpoint, answer, code: EXIT.done, tookMs: performance.now() - started };
      } catch (error) {
        const { code, message } = exitOf(error, false);
        return { endpoint, error: message, code, tookMs: performance.now() - started };
      } finally {
        await remote.close();
      }
    }),
  );
}

const CLUSTER_OPTION = {
  name: "cluster",
  kind: "flag",
  help: "Query all cluster members, not only those in --endpoints",
} as const;
export const endpointStatus: ProgramCommand = {
  spec: {
    name: "endpoint status",
    summary: "Show the status of each endpoint.",
    words: [],
    options: [CLUSTER_OPTION, ...ASKING_OPTIONS],
  },
  run: async (line, world) => {
    const found = await atEach(line, world, (remote) => remote.call("etcdserverpb.Maintenance", "Status", {}));
    if (isJson(line, world)) await world.print(`${JSON.stringify(found.map(statusJson))}\n`);
    else {
      const rows = found.flatMap(({ endpoint, answer }) => {
        if (answer === undefined) return [];
        const id = answer.header?.member_id ?? "";
        return [
          [
            endpoint,
            id,
            answer.version,
            size(answer.dbSize),
            answer.leader === id ? "leader" : answer.isLearner ? "learner" : "follower",
            String(answer.raftTerm),
            String(answer.raftIndex),
            String(answer.raftAppliedIndex),
            answer.errors.join(", "),
          ],
        ];
      });
      if (rows.length > 0)
        await world.print(table([["endpoint", "id", "version", "data", "role", "term", "index", "applied", "errors"], ...rows]));
      for (const { endpoint, answer, error } of found) {
        for (const warning of answer?.warnings ?? []) world.say(`${endpoint}: ${warning}`);
        if (error !== undefined) world.say(`${endpoint}: ${error}`);
      }
    }
    return worst(found);
  },
};

export function statusJson({
  endpoint,
  answer,
  error,
}: {
  readonly endpoint: string;
  readonly answer?: ProtoMessage<"etcdserverpb.StatusResponse">;
  readonly error?: string;
}): unknown {
  if (answer === undefined) return { endpoint, error };
  const id = answer.header?.member_id ?? "";
  return {
    endpoint,
    memberId: id,
    clusterId: answer.header?.cluster_id,
    version: answer.version,
    dataBytes: answer.dbSizeInUse,
    diskBytes: answer.diskBytes || answer.dbSize,
    dataBytesMax: answer.dbSizeQuota,
    role: answer.leader === id ? "leader" : answer.isLearner ? "learner" : "follower",
    leader: answer.leader,
    term: answer.raftTerm,
    index: answer.raftIndex,
    applied: answer.raftAppliedIndex,
    revision: answer.header?.revision,
    errors: answer.errors,
    featureLevels: answer.featureLevels,
    ...(answer.warnings.length === 0 ? {} : { warnings: answer.warnings }),
  };
}

const HEALTH_KEY = encodeText("health");

/**
 * Checks for quorum with a linearizable read, falling back to a linearizable member list if the
 * user may not read the key.
 */
async function askMajority(remote: Remote): Promise<void> {
  try {
    await remote.call("etcdserverpb.KV", "Range", { key: HEALTH_KEY });
  } catch (error) {
    if (isDenied(error)) await remote.call("etcdserverpb.Cluster", "MemberList", { linearizable: true });
    else if (isTokenRefused(error)) await remote.call("etcdserverpb.Auth", "AuthStatus", {});
    else throw error;
  }
}

export const endpointHealth: ProgramCommand = {
  spec: {
    name: "endpoint health",
    summary: "Check each endpoint with a linearizable read. Exits with status 1 if any check fails.",
    words: [],
    options: [CLUSTER_OPTION, ...ASKING_OPTIONS],
  },
  run: async (line, world) => {
    const found = await atEach(line, world, askMajority);
    if (isJson(line, world))
      await world.print(
        `${JSON.stringify(found.map(({ endpoint, error, tookMs }) => ({ endpoint, healthy: error === undefined, tookMs: Math.round(tookMs * 10) / 10, ...(error === undefined ? {} : { error }) })))}\n`,
      );
    else
      for (const { endpoint, error, tookMs } of found)
        await world.print(
          error === undefined
            ? `${endpoint} is healthy: responded in ${tookMs.toFixed(1)} ms\n`
            : `${endpoint} is unhealthy: ${error}\n`,
        );
    return found.some(({ error }) => error !== undefined) ? EXIT.no : EXIT.done;
  },
};

export const endpointHashKv: ProgramCommand = {
  spec: {
    name: "endpoint hashkv",
    summary: "Print a hash of each endpoint's data. Different hashes at the same revision mean that a member has diverged.",
    words: [],
    options: [
      {
        name: "rev",
        kind: "number",
        value: "REVISION",
        help: "Revision at which to hash the data. Default: the latest on each endpoint",
      },
      CLUSTER_OPTION,
      ...ASKING_OPTIONS,
    ],
  },
  run: async (line, world) => {
    const revision = line.number("rev") ?? 0;
    const found = await atEach(line, world, (remote) => remote.call("etcdserverpb.Maintenance", "HashKV", { revision }));
    if (isJson(line, world))
      await world.print(
        `${JSON.stringify(found.map(({ endpoint, answer, error }) => (answer === undefined ? { endpoint, error } : { endpoint, hash: answer.hash, revision: answer.hash_revision, compactRevision: answer.compact_revision })))}\n`,
      );
    else {
      const rows = found.flatMap(({ endpoint, answer }) =>
        answer === undefined ? [] : [[endpoint, String(answer.hash), String(answer.hash_revision)]],
      );
      if (rows.length > 0) await world.print(table([["endpoint", "hash", "revision"], ...rows]));
      for (const { endpoint, error } of found) if (error !== undefined) world.say(`${endpoint}: ${error}`);
    }
    return worst(found);
  },
};
