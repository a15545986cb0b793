/**
 * Exercises this server from Python, Java and Rust through each language's client packages.
 * Programs written for etcd also run against a real etcd, if installed, to validate their
 * expectations.
 *
 * Environment variables locate the packages:
 *
 * - ETCD_PYTHON is an interpreter with `etcd3`.
 * - ETCD_PYTHON_GATEWAY is a directory with `etcd3-py`.
 * - ETCD_PYTHON_PATRONI is a directory with Patroni.
 * - ETCD_JAVA_CLASS_PATH contains jetcd and the compiled program.
 * - D_ENGINE_TEST_RUST_CLIENT is the binary built from peers/rust. It uses d-engine's own protocol,
 *   which etcd does not have.
 */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { describe, test } from "node:test";
import { startEtcd } from "../../src/server/test/servers.ts";
import { isInstalled, startServed } from "../../src/server/test/wire.ts";
import { repoPath } from "../support/paths.ts";

const {
  ETCD_PYTHON: python,
  ETCD_PYTHON_GATEWAY: gateway,
  ETCD_PYTHON_PATRONI: patroni,
  ETCD_JAVA_CLASS_PATH: classPath,
} = process.env;
const RUST_CLIENT = process.env["D_ENGINE_TEST_RUST_CLIENT"];
const PYTHON_CLIENT = repoPath("test/interop/peers/python/client.py");
const PATRONI_MEMBERS = repoPath("test/interop/peers/python/patroni_members.py");
const NO_ETCD = !isInstalled("etcd") && "etcd is not installed";

interface Program {
  readonly name: string;
  /** The reason why the client program cannot run on this machine, or false. */
  readonly skip: string | false;
  readonly command: readonly [program: string, ...args: string[]];
  readonly environment?: Readonly<Record<string, string>>;
}

const PROGRAMS: readonly Program[] = [
  {
    name: "etcd3 and grpcio in Python",
    skip: python === undefined && "ETCD_PYTHON is not set",
    command: [python ?? "", PYTHON_CLIENT],
  },
  {
    name: "etcd3-py in Python, through the gateway",
    skip: (python === undefined || gateway === undefined) && "ETCD_PYTHON or ETCD_PYTHON_GATEWAY is not set",
    command: [python ?? "", PYTHON_CLIENT, "gateway"],
    environment: { PYTHONPATH: gateway ?? "" },
  },
  {
    name: "Patroni, through the gateway",
    skip: (python === undefined || patroni === undefined) && "ETCD_PYTHON or ETCD_PYTHON_PATRONI is not set",
    command: [python ?? "", PATRONI_MEMBERS],
    environment: { PYTHONPATH: patroni ?? "" },
  },
  {
    name: "jetcd in Java",
    skip: classPath === undefined && "ETCD_JAVA_CLASS_PATH is not set",
    command: ["java", "-cp", classPath ?? "", "JetcdClient"],
  },
];

async function run(
  { command: [program, ...args], environment }: Pick<Program, "command" | "environment">,
  address: string,
): Promise<readonly [code: unknown, out: string]> {
  const child = spawn(program, [...args, address], {
    stdio: ["ignore", "pipe", "inherit"],
    env: { ...process.env, ...environment },
  });
  let out = "";
  child.stdout.on("data", (chunk: Buffer) => (out += chunk.toString()));
  const code = await new Promise((resolve, reject) => child.once("error", reject).once("close", resolve));
  return [code, out];
}

// Run concurrently, because the programs mostly wait for leases to expire.
void describe("clients in other languages", { concurrency: true }, () => {
  for (const program of PROGRAMS) {
    const { name, skip } = program;
    /** @guarantee etcd-clients */
    void test(`programs work as with etcd: ${name}`, { skip, timeout: 120_000 }, async (context) => {
      const { address } = await startServed(context);
      assert.deepEqual(await run(program, address), [0, "ok\n"]);
    });
    void test(
      `the programs' expectations hold for etcd: ${name}`,
      { skip: skip || NO_ETCD, timeout: 120_000 },
      async (context) => {
        const environment = { ...program.environment, IS_REAL_ETCD: "1" };
        assert.deepEqual(await run({ ...program, environment }, await startEtcd(context)), [0, "ok\n"]);
      },
    );
  }

  const skip = RUST_CLIENT === undefined && "D_ENGINE_TEST_RUST_CLIENT is not set";
  void test("Rust programs that use d-engine's own client get its guarantees", { skip, timeout: 60_000 }, async (context) => {
    const { address } = await startServed(context);
    assert.deepEqual(await run({ command: [RUST_CLIENT!] }, address), [0, "ok\n"]);
  });
});
