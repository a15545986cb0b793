/**
 * Tests against external tools: curl, h2load, h2spec, grpcio (Python) and grpc-go. Tests for
 * missing tools are skipped with a message.
 *
 * Tools are looked up in PATH. RPC_PYTHON points to a Python interpreter with grpcio, RPC_GO_PEER
 * to the binary built from peers/grpc-go, and RPC_H2SPEC to h2spec.
 */
import assert from "node:assert/strict";
import { execFile, spawn, spawnSync, type ChildProcess } from "node:child_process";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { CERTIFICATE, KEY } from "../../../src/rpc/test/certificate.ts";
import { INTEROP_CASES } from "./cases.ts";
import { ours } from "./ours.ts";
import { grpcMessage } from "../../../src/rpc/test/raw-peer.ts";
import { ListeningServer } from "../../../src/rpc/test/listening-server.ts";
import { startServer } from "../../../src/rpc/test/server.ts";
import { repoPath } from "../../support/paths.ts";
import { temporaryDirectory } from "../../support/temporary-directory.ts";

const PYTHON_PEER = repoPath("test/interop/peers/python/peer.py");

function commandSucceeds(command: string, ...args: string[]): boolean {
  return spawnSync(command, args, { stdio: "ignore" }).status === 0;
}

const python = process.env["RPC_PYTHON"] ?? "python3";
const goPeer = process.env["RPC_GO_PEER"];
const h2spec = process.env["RPC_H2SPEC"] ?? "h2spec";

/** Returns the reason to skip a test, or false. */
function skipUnless(isInstalled: boolean, tool: string): string | false {
  return isInstalled ? false : `${tool} is not available`;
}

const skips = {
  curl: skipUnless(commandSucceeds("curl", "--version"), "curl"),
  h2load: skipUnless(commandSucceeds("h2load", "--version"), "h2load"),
  h2spec: skipUnless(commandSucceeds(h2spec, "--version"), "h2spec"),
  python: skipUnless(commandSucceeds(python, "-c", "import grpc"), "grpcio"),
  go: skipUnless(goPeer !== undefined, "RPC_GO_PEER"),
};

function run(command: string, args: readonly string[]): Promise<{ readonly output: string; readonly code: number }> {
  return new Promise((resolve) => {
    execFile(command, args, { encoding: "latin1", maxBuffer: 1 << 26 }, (error, stdout, stderr) => {
      resolve({ output: stdout + stderr, code: typeof error?.code === "number" ? error.code : error === null ? 0 : -1 });
    });
  });
}

function temporaryFile(bytes: Uint8Array | string): string {
  const directory = temporaryDirectory();
  const path = join(directory, "file");
  writeFileSync(path, bytes);
  return path;
}

for (const isTls of [false, true]) {
  test(`curl calls${isTls ? " under TLS" : ""}`, { skip: skips.curl }, async (context) => {
    const { port } = await startServer(context, isTls ? { tls: { cert: CERTIFICATE, key: KEY } } : {});
    const message = grpcMessage(Buffer.from("hello from curl"));
    const request = temporaryFile(message);
    const { output, code } = await run("curl", [
      "-s",
      "-i",
      "--data-binary",
      `@${request}`,
      "-H",
      "content-type: application/grpc",
      "-H",
      "te: trailers",
      ...(isTls
        ? ["--http2", "-k", `https://127.0.0.1:${port}/test.Raw/Echo`]
        : ["--http2-prior-knowledge", `http://127.0.0.1:${port}/test.Raw/Echo`]),
    ]);
    assert.equal(code, 0, output);
    assert.match(output, /HTTP\/2 200/);
    assert.ok(output.includes(message.toString("latin1")));
    assert.match(output, /grpc-status: 0/);
  });
}

for (const isTls of [false, true]) {
  test(`h2load calls${isTls ? " under TLS" : ""}, and all succeed`, { skip: skips.h2load }, async (context) => {
    const { port, server } = await startServer(context, isTls ? { tls: { cert: CERTIFICATE, key: KEY } } : {});
    const request = temporaryFile(grpcMessage(Buffer.alloc(100)));
    const args = [
      "-n",
      "20000",
      "-c",
      "10",
      "-m",
      "50",
      "-d",
      request,
      "-H",
      "content-type: application/grpc",
      "-H",
      "te: trailers",
    ];
    const { output } = await run("h2load", [...args, `${isTls ? "https" : "http"}://127.0.0.1:${port}/test.Raw/Echo`]);
    assert.match(output, /20000 succeeded, 0 failed, 0 errored/, output);
    assert.equal(server.runningCalls, 0);
  });
}

/** RFC 9113 dropped the rule that a stream must not depend on itself, and we ignore priorities. */
const H2SPEC_FAILURES: ReadonlySet<string> = new Set([
  "Sends HEADERS frame that depend on itself",
  "Sends PRIORITY frame that depend on itself",
]);

test("h2spec finds no violation of RFC 9113", { skip: skips.h2spec }, async (context) => {
  const server = new ListeningServer({
    limits: { maxConcurrentStreams: 20 },
    // Respond asynchronously, because some cases need a stream that stays open briefly.
    onHttpRequest: (exchange) =>
      void setTimeout(() => exchange.respond(200, { "content-type": "text/plain" }, Buffer.from("hello")), 20),
  });
  context.after(() => server.close());
  const port = await server.listen();
  const { output } = await run(h2spec, ["-h", "127.0.0.1", "-p", String(port), "-o", "3"]);
  const failed = [...output.matchAll(/\u00c3\u0097 \d+: (.*)|\u00d7 \d+: (.*)/g)].map((match) =>
    (match[1] ?? match[2] ?? "").trim(),
  );
  assert.match(output, /\d+ tests, \d+ passed/);
  assert.deepEqual(
    failed.filter((name) => !H2SPEC_FAILURES.has(name)),
    [],
  );
});

async function firstLine(child: ChildProcess): Promise<string> {
  let text = "";
  for await (const chunk of child.stdout!) {
    text += String(chunk);
    if (text.includes("\n")) return text.split("\n")[0]!;
  }
  throw new Error("the peer exited before printing its port");
}

for (const [name, skip, command, args] of [
  ["grpcio", skips.python, python, [PYTHON_PEER]],
  ["grpc-go", skips.go, goPeer ?? "", []],
] as const) {
  test(`ours calls ${name}`, { skip }, async (context) => {
    const child = spawn(command, [...args, "serve"], { stdio: ["pipe", "pipe", "inherit"] });
    context.after(() => child.kill("SIGKILL"));
    const port = Number(await firstLine(child));
    const client = ours.startClient!(port, { compress: false });
    for (const testCase of INTEROP_CASES) await context.test(testCase.name, { timeout: 10_000 }, () => testCase.run(client));
    await client.close();
  });

  test(`${name} calls ours`, { skip }, async (context) => {
    const server = await ours.startServer!();
    context.after(() => server.close());
    for (const extraArgs of [[], ["gzip"]]) {
      const { output, code } = await run(command, [...args, "call", String(server.port), ...extraArgs]);
      assert.equal(code, 0, output);
      const lines = output.trim().split("\n");
      assert.deepEqual(
        lines.filter((line) => !line.startsWith("ok ")),
        [],
      );
      assert.ok(lines.length >= 11);
    }
  });
}
