/** The `endpoint` commands query each server individually, for example for its health. */
import { Option } from "commander";
import { encodeText } from "../../host/text.ts";
import { REQUEST_OPTIONS, splitEndpoints, type Remote, withRemote } from "../remote.ts";
import { isPermissionDeniedError, isInvalidTokenError } from "../../wire/auth-errors.ts";
import type { ProtoMessage } from "../../wire/schema/messages.ts";
import { type CommandLine, parseInteger } from "../command-line.ts";
import { isJson, type CliCommand, type ProcessIo, printResult, defineCommand } from "../command.ts";
import { EXIT, ExitError, toExitError, type ExitCode } from "../exit.ts";
import { formatSize } from "../output.ts";
import { formatRows, resultCommand } from "../result-command.ts";

interface EndpointResult<T> {
  readonly endpoint: string;
  readonly response?: T;
  readonly error?: string;
  /** The exit status for the error, or EXIT.ok if there was none. */
  readonly code: ExitCode;
  readonly tookMs: number;
}

/** Prints a row for each endpoint. Resolves to the exit status of the first failure, if there is one. */
async function printResponses<T>(
  results: readonly EndpointResult<T>[],
  line: CommandLine,
  io: ProcessIo,
  format: { readonly header: readonly string[]; toJson(response: T): object; toRow(response: T): (string | number)[] },
): Promise<ExitCode> {
  const json = results.map(({ endpoint, response, error }) => ({ endpoint, error, ...(response && format.toJson(response)) }));
  const rows = results.flatMap(({ endpoint, response }) => (response ? [[endpoint, ...format.toRow(response)]] : []));
  await printResult(line, io, json, rows.length === 0 ? "" : formatRows([["endpoint", ...format.header], ...rows]));
  const failures = results.filter(({ error }) => error !== undefined);
  if (!isJson(line, io)) for (const { endpoint, error } of failures) io.printStderr(`${endpoint}: ${error}`);
  return failures[0]?.code ?? EXIT.ok;
}

/** Calls each endpoint separately or, with --cluster, every member. */
export async function callEachEndpoint<T>(
  line: CommandLine,
  io: ProcessIo,
  call: (remote: Remote) => Promise<T>,
): Promise<readonly EndpointResult<T>[]> {
  const endpoints = await withRemote(line, io, async (seed) =>
    line.flag("cluster") ? await memberEndpoints(seed, io) : seed.endpoints,
  );
  const callOne = async (endpoint: string, remote: Remote): Promise<EndpointResult<T>> => {
    const startedAt = performance.now();
    try {
      return { endpoint, response: await call(remote), code: EXIT.ok, tookMs: performance.now() - startedAt };
    } catch (error) {
      const { code, message } = toExitError(error, false);
      return { endpoint, error: message, code, tookMs: performance.now() - startedAt };
    }
  };
  return Promise.all(endpoints.map((endpoint) => withRemote(line, io, (remote) => callOne(endpoint, remote), [endpoint])));
}

async function memberEndpoints(seed: Remote, io: ProcessIo): Promise<readonly string[]> {
  const { members } = await seed.call("etcdserverpb.Cluster", "MemberList", {});
  const endpoints = members.flatMap(({ clientURLs }) => splitEndpoints(clientURLs.join(",")));
  const withoutUrls = members.filter(({ clientURLs }) => clientURLs.length === 0).map(({ ID, name }) => name || ID);
  if (withoutUrls.length > 0) io.printStderr(`skipping members that advertise no client URLs: ${withoutUrls.join(", ")}`);
  if (endpoints.length > 0) return endpoints;
  throw new ExitError(EXIT.rejected, "no member advertises client URLs: specify the servers with --endpoints");
}

const CLUSTER_OPTION = new Option("--cluster", "Query all cluster members, not only those in --endpoints");
export const endpointStatus: CliCommand = defineCommand("endpoint status", REQUEST_OPTIONS)
  .description("Show the status of each endpoint.")
  .addOption(CLUSTER_OPTION)
  .runs(async (line, io) => {
    const results = await callEachEndpoint(line, io, (remote) => remote.call("etcdserverpb.Maintenance", "Status", {}));
    const header = ["id", "version", "data", "role", "term", "index", "applied", "errors"];
    for (const { endpoint, response } of isJson(line, io) ? [] : results)
      for (const warning of response?.warnings ?? []) io.printStderr(`${endpoint}: ${warning}`);
    return printResponses(results, line, io, { header, toJson: statusJson, toRow: statusRow });
  });

type Status = ProtoMessage<"etcdserverpb.StatusResponse">;

const roleOf = ({ leader, header, isLearner }: Status): string =>
  leader === header?.member_id ? "leader" : isLearner ? "learner" : "follower";

function statusRow(status: Status): (string | number)[] {
  const { header, version, dbSize, raftTerm, raftIndex, raftAppliedIndex, errors } = status;
  return [
    header?.member_id ?? "",
    version,
    formatSize(dbSize),
    roleOf(status),
    raftTerm,
    raftIndex,
    raftAppliedIndex,
    errors.join(", "),
  ];
}

export function statusJson(response: Status): object {
  return {
    memberId: response.header?.member_id,
    clusterId: response.header?.cluster_id,
    version: response.version,
    dataBytes: response.dbSizeInUse,
    diskBytes: response.diskBytes || response.dbSize,
    maxDataBytes: response.dbSizeQuota,
    role: roleOf(response),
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

export const endpointHealth: CliCommand = resultCommand("endpoint health", REQUEST_OPTIONS)
  .description("Check each endpoint with a linearizable read. Exits with status 1 if any check fails.")
  .addOption(CLUSTER_OPTION)
  .runs(async (line, io) => {
    const results = await callEachEndpoint(line, io, checkQuorum);
    const lines = results.map(({ endpoint, error, tookMs }) =>
      error === undefined
        ? `${endpoint} is healthy: responded in ${tookMs.toFixed(1)} ms\n`
        : `${endpoint} is unhealthy: ${error}\n`,
    );
    const json = results.map(({ endpoint, error, tookMs }) => {
      return { endpoint, healthy: error === undefined, tookMs: Math.round(tookMs * 10) / 10, error };
    });
    return { json, text: lines.join(""), code: json.every(({ healthy }) => healthy) ? EXIT.ok : EXIT.negative };
  });

export const endpointHashKv: CliCommand = defineCommand("endpoint hashkv", REQUEST_OPTIONS)
  .description("Print a hash of each endpoint's data. Different hashes at the same revision mean that a member has diverged.")
  .option("--rev <revision>", "Revision at which to hash the data. Default: the latest on each endpoint", parseInteger)
  .addOption(CLUSTER_OPTION)
  .runs(async (line, io) => {
    const revision = line.number("rev") ?? 0;
    const results = await callEachEndpoint(line, io, (remote) => remote.call("etcdserverpb.Maintenance", "HashKV", { revision }));
    return printResponses(results, line, io, {
      header: ["hash", "revision"],
      toJson: ({ hash, hash_revision, compact_revision }) => ({
        hash,
        revision: hash_revision,
        compactRevision: compact_revision,
      }),
      toRow: ({ hash, hash_revision }) => [hash, hash_revision],
    });
  });
