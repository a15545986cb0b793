/**
 * Runs a scenario against this server. The interop tier also runs it against etcd 3.7 to validate
 * its expectations.
 */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test, type TestContext } from "node:test";
import { inspect, isDeepStrictEqual } from "node:util";
import { Servers, type ServersOptions } from "../servers.ts";
import { skipWithout } from "../wire.ts";
import { ServerAccounts } from "./accounts.ts";
import { Ways, type Call, type ClientTls } from "./ways.ts";
import { repoPath } from "../../../../test/support/paths.ts";

const DOCUMENT = readFileSync(repoPath("docs/compatibility.md"), "utf8").replaceAll(/\s+/g, " ");

/** One server and its failed expectations, which are all reported at the end. */
export class Scene extends ServerAccounts {
  readonly missed: string[] = [];
  readonly servers: Servers;
  readonly address: string;
  readonly isOurs: boolean;

  constructor(ways: Ways, servers: Servers, isOurs: boolean) {
    super(ways);
    this.servers = servers;
    this.address = servers.addresses[0]!;
    this.isOurs = isOurs;
  }

  /**
   * Returns the expected behavior for this server. `told` is how docs/compatibility.md describes
   * the difference.
   */
  differs<T>(told: string, { etcd, ours }: { readonly etcd: T; readonly ours: T }): T {
    if (this.isOurs && !DOCUMENT.includes(told)) this.missed.push(`docs/compatibility.md does not contain "${told}"`);
    return this.isOurs ? ours : etcd;
  }

  check(what: string, actual: unknown, expected: unknown): void {
    if (!isDeepStrictEqual(actual, expected)) this.missed.push(`${what}: got ${inspect(actual)}, expected ${inspect(expected)}`);
  }

  /** Makes a call as a user and checks its outcome. */
  async expect(user: string, asked: Call, expected: string): Promise<void> {
    const answer = await this.ask(user, asked);
    const request = JSON.stringify(asked.request, (_, value) =>
      value instanceof Uint8Array ? String(Buffer.from(value)) : value,
    );
    this.check(`${user}: ${asked.name} ${request}`, answer.outcome, expected);
    answer.close();
  }
}

/** Starts a scenario's server with extra flags. */
export type StartScene = (flags?: readonly string[], tls?: ClientTls) => Promise<Scene>;

export interface SceneOptions {
  /** The reason that the scenario cannot run here, or false. */
  readonly skip?: string | false;
}

export type Target = "this server" | "etcd 3.7";

let targets: readonly Target[] = ["this server"];

/** Selects the servers for scenarios defined after this call. */
export function runScenesAgainst(...chosen: readonly Target[]): void {
  targets = chosen;
}

/** Registers one test of the scenario per target. */
export function scene(
  name: string,
  run: (start: StartScene, context: TestContext) => Promise<void>,
  options: SceneOptions = {},
): void {
  for (const target of targets) {
    const isOurs = target === "this server";
    const skip = options.skip || (!isOurs && skipWithout("3.7"));
    void test(`${name} (${target})`, { skip, timeout: 120_000 }, async (context) => {
      let missed: readonly string[] = [];
      await run(async (more = [], tls) => {
        const flags = ["--heartbeat-interval", "50", "--election-timeout", "500", "--bcrypt-cost", "4", ...more];
        const settings: ServersOptions = { flags: () => flags, ...(tls && { tls: "clients" }) };
        const servers = await Servers.start(context, isOurs ? "ours" : process.env["NEWEST_ETCD"]!, 1, settings);
        const started = new Scene(new Ways(context, servers.addresses[0]!, tls), servers, isOurs);
        missed = started.missed;
        return started;
      }, context);
      assert.ok(missed.length === 0, missed.join("\n"));
    });
  }
}
