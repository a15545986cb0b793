/** The `endpoint` commands query each server individually, for example for its health. */
import { encodeText } from "../../host/text.ts";
import { REQUEST_OPTIONS, createRemote, splitEndpoints, type Remote } from "../remote.ts";
import { isPermissionDeniedError, isInvalidTokenError } from "../../wire/auth-errors.ts";
import type { ProtoMessage } from "../../wire/schema/messages.ts";
import type { CommandLine } from "../command-line.ts";
import { isJson, type CliCommand, type ProcessIo } from "../command.ts";
import { EXIT, ExitError, toExitError, type ExitCode } from "../exit.ts";
import { formatSize, formatTable } from "../output.ts";

interface EndpointResult<T> {
  readonly endpoint: string;
  readonly response?: T;
  readonly error?: string;
  /** The exit status for the error, or EXIT.ok if there was none. */
  readonly code: ExitCode;
  readonly tookMs: number;
}

/** Returns EXIT.ok if all endpoints responded, and otherwise the status of the first failure. */
const firstFailureCode = (results: readonly EndpointResult<unknown>[]): ExitCode =>
  results.find(({ code }) => code !== EXIT.ok)?.code ?? EXIT.ok;

/** Calls each endpoint separately or, with --cluster, every member. */
export async function callEachEndpoint<T>(
  line: CommandLine,
  io: ProcessIo,
  call: (remote: Remote) => Promise<T>,
): Promise<readonly EndpointResult<T>[]> {
  const seed = createRemote(line, io);
  let endpoints = seed.endpoints;
  try {
    if (line.flag("cluster")) {
      const { members } = await seed.call("etcdserverpb.Cluster", "MemberList", {});
      endpoints = members.flatMap(({ clientURLs }) => splitEndpoints(clientURLs.join(",")));
      const withoutUrls = members
        .filter(({ clientURLs }) => clientURLs.length === 0)
        .map(({ ID, name }) => (name === "" ? ID : name));
      if (withoutUrls.length > 0) io.printStderr(`skipping members that advertise no client URLs: ${withoutUrls.join(", ")}`);
      if (endpoints.length === 0)
        throw new ExitError(EXIT.rejected, "no member advertises client URLs: specify the servers with --endpoints");
    }
  } finally {
    await seed.close();
  }
  return Promise.all(
    endpoints.map(async (endpoint) => {
      const remote = createRemote(line, io, [endpoint]);
      const startedAt = performance.now();
      try {
        const response = await call(remote);
        return { endpoint, response, code: EXIT.ok, tookMs: performance.now() - startedAt };
      } catch (error) {
        const { code, message } = toExitError(error, false);
        return { endpoint, error: message, code, tookMs: performance.now() - startedAt };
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
export const endpointStatus: CliCommand = {
  spec: {
    name: "endpoint status",
    summary: "Show the status of each endpoint.",
    positionals: [],
    options: [CLUSTER_OPTION, ...REQUEST_OPTIONS],
  },
  run: async (line, io) => {
    const results = await callEachEndpoint(line, io, (remote) => remote.call("etcdserverpb.Maintenance", "Status", {}));
    if (isJson(line, io)) await io.print(`${JSON.stringify(results.map(statusJson))}\n`);
    else {
      const rows = results.flatMap(({ endpoint, response }) => {
        if (response === undefined) return [];
        const id = response.header?.member_id ?? "";
        return [
          [
            endpoint,
            id,
            response.version,
            formatSize(response.dbSize),
            response.leader === id ? "leader" : response.isLearner ? "learner" : "follower",
            String(response.raftTerm),
            String(response.raftIndex),
            String(response.raftAppliedIndex),
            response.errors.join(", "),
          ],
        ];
      });
      if (rows.length > 0)
        await io.print(
          formatTable([["endpoint", "id", "version", "data", "role", "term", "index", "applied", "errors"], ...rows]),
        );
      for (const { endpoint, response, error } of results) {
        for (const warning of response?.warnings ?? []) io.printStderr(`${endpoint}: ${warning}`);
        if (error !== undefined) io.printStderr(`${endpoint}: ${error}`);
      }
    }
    return firstFailureCode(results);
  },
};

export function statusJson({
  endpoint,
  response,
  error,
}: {
  readonly endpoint: string;
  readonly response?: ProtoMessage<"etcdserverpb.StatusResponse">;
  readonly error?: string;
}): unknown {
  if (response === undefined) return { endpoint, error };
  const id = response.header?.member_id ?? "";
  return {
    endpoint,
    memberId: id,
    clusterId: response.header?.cluster_id,
    version: response.version,
    dataBytes: response.dbSizeInUse,
    diskBytes: response.diskBytes || response.dbSize,
    maxDataBytes: response.dbSizeQuota,
    role: response.leader === id ? "leader" : response.isLearner ? "learner" : "follower",
    leader: response.leader,
    term: response.raftTerm,
    index: response.raftIndex,
    applied: response.raftAppliedIndex,
    revision: response.header?.revision,
    errors: response.errors,
    featureLevels: response.featureLevels,
    ...(response.warnings.length === 0 ? {} : { warnings: response.warnings }),
  };
}

const HEALTH_KEY = encodeText("health");

/**
 * Checks for quorum with a linearizable read, falling back to a linearizable member list if the
 * user may not read the key.
 */
async function checkQuorum(remote: Remote): Promise<void> {
  try {
    await remote.call("etcdserverpb.KV", "Range", { key: HEALTH_KEY });
  } catch (error) {
    if (isPermissionDeniedError(error)) await remote.call("etcdserverpb.Cluster", "MemberList", { linearizable: true });
    else if (isInvalidTokenError(error)) await remote.call("etcdserverpb.Auth", "AuthStatus", {});
    else throw error;
  }
}

export const endpointHealth: CliCommand = {
  spec: {
    name: "endpoint health",
    summary: "Check each endpoint with a linearizable read. Exits with status 1 if any check fails.",
    positionals: [],
    options: [CLUSTER_OPTION, ...REQUEST_OPTIONS],
  },
  run: async (line, io) => {
    const results = await callEachEndpoint(line, io, checkQuorum);
    if (isJson(line, io))
      await io.print(
        `${JSON.stringify(results.map(({ endpoint, error, tookMs }) => ({ endpoint, healthy: error === undefined, tookMs: Math.round(tookMs * 10) / 10, ...(error === undefined ? {} : { error }) })))}\n`,
      );
    else
      for (const { endpoint, error, tookMs } of results)
        await io.print(
          error === undefined
            ? `${endpoint} is healthy: responded in ${tookMs.toFixed(1)} ms\n`
            : `${endpoint} is unhealthy: ${error}\n`,
        );
    return results.some(({ error }) => error !== undefined) ? EXIT.negative : EXIT.ok;
  },
};

export const endpointHashKv: CliCommand = {
  spec: {
    name: "endpoint hashkv",
    summary: "Print a hash of each endpoint's data. Different hashes at the same revision mean that a member has diverged.",
    positionals: [],
    options: [
      {
        name: "rev",
        kind: "number",
        value: "REVISION",
        help: "Revision at which to hash the data. Default: the latest on each endpoint",
      },
      CLUSTER_OPTION,
      ...REQUEST_OPTIONS,
    ],
  },
  run: async (line, io) => {
    const revision = line.number("rev") ?? 0;
    const results = await callEachEndpoint(line, io, (remote) => remote.call("etcdserverpb.Maintenance", "HashKV", { revision }));
    if (isJson(line, io))
      await io.print(
        `${JSON.stringify(results.map(({ endpoint, response, error }) => (response === undefined ? { endpoint, error } : { endpoint, hash: response.hash, revision: response.hash_revision, compactRevision: response.compact_revision })))}\n`,
      );
    else {
      const rows = results.flatMap(({ endpoint, response }) =>
        response === undefined ? [] : [[endpoint, String(response.hash), String(response.hash_revision)]],
      );
      if (rows.length > 0) await io.print(formatTable([["endpoint", "hash", "revision"], ...rows]));
      for (const { endpoint, error } of results) if (error !== undefined) io.printStderr(`${endpoint}: ${error}`);
    }
    return firstFailureCode(results);
  },
};
