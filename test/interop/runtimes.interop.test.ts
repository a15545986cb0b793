/** Runs the installed package on Bun and Deno, and on Node.js for comparison. runtimes-process.ts has the scenarios. */
import assert from "node:assert/strict";
import { cpSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { revocationList } from "../../src/cli/test/revocation-list.ts";
import { repoPath } from "../support/paths.ts";
import { install, runNode } from "../support/toolchain.ts";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";

const BUN = `@oven/bun-linux-${process.arch === "arm64" ? "aarch64" : "x64"}`;
const DENO = `@deno/linux-${process.arch}-glibc`;
const CLI = "node_modules/d-engine/dist/cli/main.js";
const DENO_PERMISSIONS = ["--allow-env", "--allow-net", "--allow-read", "--allow-sys", "--allow-write"];

const directory = process.platform === "linux" ? install([`${BUN}@1.5.0`, `${DENO}@2.9.10`]) : undefined;
const options = { skip: directory === undefined && "requires Linux and npm's registry", timeout: 300_000 };
const file = (name: string): string => path.join(directory ?? "", name);

const RUNTIMES = {
  "Node.js": [process.execPath],
  Bun: [file(`node_modules/${BUN}/bin/bun`)],
  Deno: [file(`node_modules/${DENO}/deno`), "run", ...DENO_PERMISSIONS],
};

if (directory !== undefined) {
  cpSync(new URL("runtimes-process.ts", import.meta.url), file("application.mts"));
  runNode(directory, CLI, "cert", "create", "foreign=127.0.0.1");
  cpSync(file("certs/foreign"), file("foreign"), { recursive: true });
  rmSync(file("certs"), { recursive: true });
  runNode(directory, CLI, "cert", "create", "member=127.0.0.1", "other=127.0.0.1");
  cpSync(file("foreign"), file("certs/foreign"), { recursive: true });
  const [root, other] = ["certs/root-ca.pem", "certs/other/cert.pem"].map((name) => readFileSync(file(name), "utf8"));
  writeFileSync(
    file("all.pem"),
    ["member", "foreign"].map((name) => readFileSync(file(`certs/${name}/ca.pem`), "utf8")).join(""),
  );
  writeFileSync(file("other.crl"), revocationList([other!], { cert: root!, key: root! }));
}

/** The runtimes trust the outsiders' CAs by default, which must not make a member trust them. */
const environment = {
  NO_COLOR: "1",
  DENO_DIR: file("deno-cache"),
  NODE_EXTRA_CA_CERTS: file("all.pem"),
  DENO_CERT: file("all.pem"),
};
const start = (context: TestContext, command: readonly string[], ...args: readonly string[]): CliProcess =>
  new CliProcess(context, args, { command, cwd: directory!, environment });

const SCENARIOS = {
  single: "a single node persists writes, runs jobs, and is backed up and restored",
  cluster: "three members survive the loss of their leader, with a join key and with certificates",
  /** @guarantee other-runtimes */
  discovery: "replicas find each other through a bucket and through DNS, and scale to zero",
  /** @guarantee other-runtimes */
  outsiders: "a member rejects peers without its join key or a valid certificate",
  server: "serve() and connect() work with passwords, watches and locks",
  tls: "serve() and connect() verify certificates, and a renewed one takes effect",
  /** @guarantee other-runtimes */
  altNames: "a rule about alternative names is either enforced or UNSUPPORTED",
  revocation: "a revoked certificate is never accepted",
};

for (const [runtime, command] of Object.entries(RUNTIMES)) {
  for (const [scenario, title] of Object.entries(SCENARIOS)) {
    test(`on ${runtime}, ${title}`, options, async (context) => {
      for (const name of [".d-engine-data", "bucket", "from-snapshot", "from-bucket"])
        rmSync(file(name), { recursive: true, force: true });
      const addresses = Object.values(await freeAddresses(["a", "b", "c"]));
      const application = start(context, command, "application.mts", scenario, ...addresses);
      // Unlike the test's timeout, this one reports the output, and tells a stalled scenario from a process that does not exit.
      await application.waitForOutput(/^passed$/m, options.timeout - 30_000);
      assert.equal(await application.exited, 0, application.stderr);
      assert.deepEqual([application.stdout, application.stderr.replace(/^d-engine: created a store.*\n/, "")], ["passed\n", ""]);
    });
  }

  test(`on ${runtime}, threads share one monotonic clock, even after a step of the wall clock`, options, async (context) => {
    const program = start(context, command, repoPath("test/interop/thread-clocks-process.ts"));
    assert.equal(await program.exited, 0, program.stderr);
  });

  test(
    `on ${runtime}, a second process shares the directory, and takes over when the first is killed`,
    options,
    async (context) => {
      // Deno needs this to read /proc, and thus to release the dead owner's lock before its TTL.
      const permitted = runtime === "Deno" ? [...command.slice(0, 2), "--allow-all"] : command;
      const startReplica = (): CliProcess => start(context, permitted, "application.mts", "replica", `shared-${runtime}`);
      const owner = startReplica();
      await owner.waitForOutput(/locked 2/);
      const attached = startReplica();
      await attached.waitForOutput(/count 3/);
      owner.child.kill("SIGKILL");
      await attached.waitForOutput(/locked 4/);
      attached.child.stdin!.end();
      assert.deepEqual([await attached.exited, attached.stderr], [0, ""]);
    },
  );

  test(`on ${runtime}, process.exit() releases a lock`, options, async (context) => {
    // The signal aborts for the sake of child processes, and only Node.js reveals that there are none.
    const output = runtime === "Node.js" ? "" : "aborted\n";
    for (let run = 0; run < 2; run++) {
      const application = start(context, command, "application.mts", "exit", `exited-${runtime}`);
      assert.deepEqual([await application.exited, application.stdout, application.stderr], [7, output, ""]);
    }
  });

  test(`on ${runtime}, the CLI serves, and keeps a write when it is killed`, options, async (context) => {
    const { address } = await freeAddresses(["address"]);
    const cli = (args: string): CliProcess => start(context, command, CLI, ...args.split(" "));
    for (const [request, signal, status] of [
      ["put a 1", "SIGKILL", "SIGKILL"],
      ["get a", "SIGTERM", 0],
    ] as const) {
      const server = cli(`serve --data-dir ${runtime} --listen-client-urls http://${address}`);
      await server.waitForOutput(/ready to serve/);
      const client = cli(`${request} --endpoints ${address} --timeout 60s`);
      assert.equal(await client.exited, 0, client.stderr);
      server.child.kill(signal);
      assert.equal(await server.exited, status, server.stderr);
    }
  });
}

test("a state machine's snapshot is the same on each runtime, and each continues that of another", options, async (context) => {
  const addVisits = async (command: readonly string[], dataDir: string): Promise<string> => {
    const application = start(context, command, "application.mts", "machine", dataDir);
    assert.equal(await application.exited, 0, application.stderr);
    return application.stdout;
  };
  for (const command of [RUNTIMES.Bun, RUNTIMES.Deno, RUNTIMES["Node.js"]])
    assert.equal(await addVisits(command, "machine-mixed"), await addVisits(RUNTIMES["Node.js"], "machine-node"));
});

test("on Deno, a process that cannot read /proc warns that its locks keep their TTL", options, async (context) => {
  await start(context, RUNTIMES.Deno, "application.mts", "replica", "limited").waitForOutput(/keep their TTL.*--allow-all/);
});

/**
 * @guarantee other-runtimes
 *
 * On Bun and Deno, a feature works or says why it cannot.
 *
 * No check of a certificate or join key is silently skipped. Only smoke tests run on these runtimes.
 */
test("on Deno, a missing permission is reported with its flag", options, async (context) => {
  for (const missing of DENO_PERMISSIONS) {
    const command = RUNTIMES.Deno.filter((flag) => flag !== missing);
    const application = start(context, command, "application.mts", "single");
    assert.equal(await application.exited, 1);
    assert.match(application.stderr, new RegExp(`EngineError: .*run Deno with ${missing}\\b`));
  }
});

for (const runtime of ["Bun", "Deno"] as const) {
  /** @guarantee other-runtimes */
  test(`members on Node.js and ${runtime} that share a join key report why they cannot connect`, options, async (context) => {
    for (const [seed, joiner, cause] of [
      ["Node.js", runtime, "the peer runs on Node.js"],
      [runtime, "Node.js", "or runs on Bun or Deno"],
    ] as const) {
      const { first, second } = await freeAddresses(["first", "second"]);
      await start(context, RUNTIMES[seed], "application.mts", "seed", first!).waitForOutput(/listening/);
      const application = start(context, RUNTIMES[joiner], "application.mts", "joiner", second!, first!);
      assert.equal(await application.exited, 0, application.stderr);
      for (const source of ["health", "TIMEOUT"])
        assert.match(application.stdout, new RegExp(`^${source} .*${cause}; members on Node.js cannot share a join key`, "m"));
    }
  });
}
