/** @guarantee discovery */
/**
 * What an application without a logger is told about its cluster.
 * The simulator covers the waits (test/simulation/network-scenarios.ts).
 */
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { pathToFileURL } from "node:url";
import { Engine, type OpenOptions } from "d-engine";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { until } from "../../src/host/test/until.ts";
import { S3_ENVIRONMENT } from "../support/memory-s3.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { isOnVolume } from "../../src/host/files/node-volume.ts";

Object.assign(process.env, S3_ENVIRONMENT);

function collectWarnings(context: TestContext): string[] {
  const warnings: string[] = [];
  const onWarning = ({ message }: Error): void => void warnings.push(message);
  process.on("warning", onWarning);
  context.after(() => void process.off("warning", onWarning));
  return warnings;
}

test("wrong credentials and a missing bucket reject at once, and an error that may pass is the cause of an abort", async (context) => {
  let failure: readonly [status: number, code: string] = [0, ""];
  let abort = new AbortController();
  let requests = 0;
  const server = createServer((_, response) => {
    if (++requests === 3) abort.abort();
    else response.writeHead(failure[0]).end(`<Error><Code>${failure[1]}</Code></Error>`);
  }).listen(0, "127.0.0.1");
  context.after(() => server.close().closeAllConnections());
  await once(server, "listening");
  const discovery = `s3://bucket?endpoint=http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const peer = { listen: `127.0.0.1:${(await freePorts(1))[0]}` };
  for (const [status, name, code] of [
    [403, "SignatureDoesNotMatch", "PERMISSION_DENIED"],
    [404, "NoSuchBucket", "NOT_FOUND"],
    [400, "ExpiredToken", "ABORTED"],
    [503, "SlowDown", "ABORTED"],
  ] as const) {
    [failure, abort, requests] = [[status, name], new AbortController(), 0];
    const opening = Engine.open({ dataDir: temporaryDirectory(), discovery, peer, signal: abort.signal });
    await assert.rejects(opening, { code, message: new RegExp(`HTTP ${status} ${name}`) });
  }
});

test("an engine warns if it seems to be a replica, but is a cluster of its own", async (context) => {
  const warnings = collectWarnings(context);
  const listen = `127.0.0.1:${(await freePorts(1))[0]}`;
  const warningsOf = async (options: OpenOptions): Promise<string> => {
    await (await Engine.open({ dataDir: temporaryDirectory(), env: {}, thread: "inline", ...options })).close();
    return warnings.splice(0).join("\n");
  };
  await assert.rejects(warningsOf({ discovery: undefined, peer: { listen } }), /describe no cluster/);
  await assert.rejects(warningsOf({ env: { D_ENGINE_DISCOVERY: "", D_ENGINE_PEER_LISTEN: listen } }), /describe no cluster/);
  const first = { dataDir: temporaryDirectory(), peer: { listen } };
  assert.equal(await warningsOf({ ...first, bootstrap: true }), "");
  assert.match(await warningsOf(first), /of its own.*peer options.*Set `discovery`/);
  const dataDir = temporaryDirectory();
  const advice = isOnVolume(dataDir) ? /^$/ : /runs on Fly\.io.*stop it, move .* to a volume/;
  assert.match(await warningsOf({ dataDir, env: { FLY_MACHINE_ID: "1" } }), advice);
  assert.equal(await warningsOf({ dataDir: undefined, env: { FLY_MACHINE_ID: "1", D_ENGINE_DATA_DIR: dataDir } }), "");
  assert.match(await warningsOf({ env: { DYNO: "web.1" } }), /Heroku cannot reach each other.*connect\(\)/);
  assert.equal(await warningsOf({}), "");
  assert.equal(await warningsOf({ env: { FLY_MACHINE_ID: "1" }, buildStep: true }), "");
  assert.equal(await warningsOf({ name: "n1", peer: { listen }, bootstrap: { n1: listen } }), "");
  await assert.rejects(warningsOf({ discovery: undefined, peer: { joinKey: "k".repeat(32) } }), /`discovery` is not set/);
});

test("a replica that is removed warns, and joins as a new member", async (context) => {
  const warnings = collectWarnings(context);
  const root = temporaryDirectory();
  const discovery = pathToFileURL(path.join(root, "bucket")).href;
  await using voter = await Engine.open({
    dataDir: path.join(root, "a"),
    discovery,
    peer: { listen: `127.0.0.1:${(await freePorts(1))[0]}` },
  });
  const peer = { listen: `127.0.0.1:${(await freePorts(1))[0]}` };
  await using second = await Engine.open({ dataDir: path.join(root, "b"), discovery, peer });
  const { memberId } = second;
  await until(() => second.health().ready);
  await voter.cluster.remove(memberId);
  await until(() => warnings.length > 0);
  assert.match(warnings.join(), /^member .*: this replica will rejoin, because it was removed/);
  await until(() => second.memberId !== memberId && second.health().ready);
});
