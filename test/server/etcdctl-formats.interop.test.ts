/**
 * Compares etcdctl's output against this server and a real etcd in every output format. Also tests
 * long-running commands: locks, elections and lease keep-alives.
 */
import assert from "node:assert/strict";
import { spawn, type ChildProcess } from "node:child_process";
import { describe, test, type TestContext } from "node:test";
import { decodeProto } from "../../src/wire/codec/message-codec.ts";
import { messageToJson } from "../../src/wire/codec/json-codec.ts";
import type { MessageName } from "../../src/wire/schema/messages.ts";
import { etcdctl, withoutAssignedIds } from "../../src/server/test/etcdctl.ts";
import { startEtcd } from "../../src/server/test/servers.ts";
import { comparable, isInstalled, startServed } from "../../src/server/test/wire.ts";

const SKIP = isInstalled("etcdctl") && isInstalled("etcd") ? false : "etcdctl or etcd is not installed";

const STEPS: readonly { readonly args: readonly string[]; readonly input?: string }[] = [
  { args: ["put", "a", "1"] },
  { args: ["put", "a", "2", "--prev-kv"] },
  { args: ["get", "a"] },
  { args: ["get", "a", "--print-value-only"] },
  { args: ["get", "a", "--prefix", "--from-key"] },
  { args: ["get", "a", "--consistency", "x"] },
  { args: ["txn"], input: 'val("a") = "2"\n\nget a\nput b 3\ndel none\n\nget none\n\n' },
  { args: ["txn"], input: 'val("a") = "5"\n\nget a\n\nget b\nget a\n\n' },
  { args: ["del", "b", "--prev-kv"] },
  { args: ["compaction", "2"] },
  { args: ["compaction", "2"] },
  { args: ["lease", "grant", "100"] },
  { args: ["lease", "list"] },
  { args: ["member", "list"] },
  { args: ["endpoint", "health"] },
  { args: ["endpoint", "health", "--cluster"] },
  { args: ["auth", "enable"] },
  { args: ["auth", "disable"] },
  { args: ["user", "list"] },
  { args: ["role", "list"] },
  { args: ["--user", "root:secret", "get", "a"] },
  { args: ["user", "get", "nobody", "--detail"] },
  { args: ["move-leader", "zz"] },
  { args: ["member", "remove", "zz"] },
  { args: ["lock"] },
  { args: ["watch"] },
  { args: ["version"] },
];

// Run concurrently, because most of the time goes into starting etcdctl.
void describe("etcdctl output", { concurrency: true }, () => {
  for (const format of ["simple", "json", "fields", "table"]) {
    void test(
      `with -w ${format}, etcdctl prints the same for this server and for etcd`,
      { skip: SKIP, timeout: 90_000 },
      async (context: TestContext) => {
        const [theirs, { address: ours }] = await Promise.all([
          startEtcd(context),
          startServed(context, {}, { peer: { listen: "127.0.0.1:0" }, bootstrap: true }),
        ]);
        for (const { args, ...options } of STEPS) {
          const [expected, actual] = await Promise.all(
            [theirs, ours].map((address) => etcdctl(address, ["-w", format, ...args], options)),
          );
          const normalize = (outcome: typeof expected): object => {
            const { code, out } = withoutAssignedIds(outcome!);
            return { code, out: out.replaceAll(/http:\/\/\w+:?\d*/g, "URL") };
          };
          assert.deepEqual(normalize(actual), normalize(expected), args.join(" "));
        }
      },
    );
  }
});

const MESSAGES: readonly (readonly [name: MessageName, ...args: string[]])[] = [
  ["etcdserverpb.PutResponse", "put", "a", "1"],
  ["etcdserverpb.PutResponse", "put", "a", "2", "--prev-kv"],
  ["etcdserverpb.RangeResponse", "get", "a"],
  ["etcdserverpb.RangeResponse", "get", "", "--prefix", "--limit", "1"],
  ["etcdserverpb.DeleteRangeResponse", "del", "a", "--prev-kv"],
];

void test(
  "with -w protobuf, etcdctl prints the same for this server and for etcd",
  { skip: SKIP, timeout: 90_000 },
  async (context) => {
    const [theirs, { address: ours }] = await Promise.all([startEtcd(context), startServed(context)]);
    for (const [name, ...args] of MESSAGES) {
      const [expected, actual] = await Promise.all(
        [theirs, ours].map(async (address) => {
          const { code, out } = await etcdctl(address, ["-w", "protobuf", ...args]);
          return [code, comparable(messageToJson(name, decodeProto(name, Buffer.from(out.replace(/\n$/, ""), "latin1"))))];
        }),
      );
      assert.deepEqual(actual, expected, args.join(" "));
    }
  },
);

/** A command that runs until stopped. */
class EtcdctlProcess {
  readonly ended: Promise<unknown>;
  out = "";
  readonly #child: ChildProcess;
  readonly #listeners = new Set<() => void>();

  constructor(context: Pick<TestContext, "after">, address: string, ...args: readonly string[]) {
    const child = spawn("etcdctl", ["--endpoints", address, ...args], {
      env: { ...process.env, ETCDCTL_API: "3" },
      stdio: ["pipe", "pipe", "ignore"],
    });
    this.#child = child;
    child.stdout!.on("data", (chunk: Buffer) => {
      this.out += chunk.toString("latin1");
      for (const listener of this.#listeners) listener();
    });
    this.ended = new Promise((resolve) => child.once("close", resolve));
    context.after(async () => {
      child.kill("SIGKILL");
      await this.ended;
    });
  }

  /** Resolves when the output matches. */
  async waitForOutput(pattern: RegExp): Promise<void> {
    if (pattern.test(this.out)) return;
    await new Promise<void>((resolve) => {
      const check = (): void => {
        if (!pattern.test(this.out)) return;
        this.#listeners.delete(check);
        resolve();
      };
      this.#listeners.add(check);
    });
  }

  async stop(signal: NodeJS.Signals): Promise<void> {
    this.#child.kill(signal);
    await this.ended;
  }
}

const SERVERS: readonly (readonly [name: string, start: (context: TestContext) => Promise<string>])[] = [
  ["us", async (context) => (await startServed(context)).address],
  ["etcd", startEtcd],
];

void describe("etcdctl's locks, elections and leases", { concurrency: true }, () => {
  for (const [name, start] of SERVERS) {
    void test(
      `etcdctl's locks and elections pass to the next client when their holders stop: ${name}`,
      { skip: SKIP, timeout: 60_000 },
      async (context) => {
        const address = await start(context);
        const first = new EtcdctlProcess(context, address, "lock", "L", "--ttl", "20");
        await first.waitForOutput(/^L\/[0-9a-f]+\n/);
        const second = new EtcdctlProcess(
          context,
          address,
          "lock",
          "L",
          "--ttl",
          "20",
          "--",
          "sh",
          "-c",
          "echo held $ETCD_LOCK_REV $ETCD_LOCK_KEY",
        );
        const lockWatch = new EtcdctlProcess(context, address, "watch", "--prefix", "L/", "--rev", "1");
        await lockWatch.waitForOutput(/PUT[^]*PUT/);
        assert.equal(second.out, "");
        // The first holder releases the lock when it exits.
        await first.stop("SIGTERM");
        await second.ended;
        assert.match(second.out, /^held \d+ L\/[0-9a-f]+\n/);
        await lockWatch.waitForOutput(/DELETE[^]*DELETE/);

        const leader = new EtcdctlProcess(context, address, "elect", "E", "one");
        await leader.waitForOutput(/^E\/[0-9a-f]+\none\n/);
        const observer = new EtcdctlProcess(context, address, "elect", "-l", "E");
        await observer.waitForOutput(/\none\n/);
        const candidate = new EtcdctlProcess(context, address, "elect", "E", "two");
        const electionWatch = new EtcdctlProcess(context, address, "watch", "--prefix", "E/", "--rev", "1");
        await electionWatch.waitForOutput(/PUT[^]*PUT/);
        assert.equal(candidate.out, "");
        await leader.stop("SIGINT");
        await candidate.waitForOutput(/^E\/[0-9a-f]+\ntwo\n/);
        await observer.waitForOutput(/\ntwo\n/);
      },
    );

    void test(`etcdctl keeps a lease alive until it is revoked: ${name}`, { skip: SKIP, timeout: 60_000 }, async (context) => {
      const address = await start(context);
      const { out } = await etcdctl(address, ["lease", "grant", "3"]);
      const lease = /^lease ([0-9a-f]+) granted/.exec(out)![1]!;
      const keepAlive = new EtcdctlProcess(context, address, "lease", "keep-alive", lease);
      await keepAlive.waitForOutput(/(lease \w+ keepalived with TTL\(3\)\n){2}/);
      assert.match((await etcdctl(address, ["lease", "revoke", lease])).out, /revoked/);
      await keepAlive.ended;
      assert.match(keepAlive.out, new RegExp(`lease ${lease} expired or revoked.\n$`));
    });
  }
});
