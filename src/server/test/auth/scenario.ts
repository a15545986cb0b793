/**
 * Runs a scenario against this server. The interop tier also runs it against etcd 3.7 to validate
 * its expectations.
 */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { inspect, isDeepStrictEqual } from "node:util";
import { Servers, type ServersOptions } from "../servers.ts";
import { skipWithout } from "../wire.ts";
import { AuthFixture } from "./auth-fixture.ts";
import { RpcTransports, type Call, type ClientTls } from "./transports.ts";
import { readText } from "../../../../test/support/paths.ts";

const COMPATIBILITY_DOC = readText("docs/etcd.md").replaceAll(/\s+/g, " ");

/** One server and its failed expectations, which are all reported at the end. */
export class AuthScenario extends AuthFixture {
  readonly failures: string[] = [];
  readonly servers: Servers;
  readonly address: string;
  readonly isOurs: boolean;

  constructor(transports: RpcTransports, servers: Servers, isOurs: boolean) {
    super(transports);
    this.servers = servers;
    this.address = servers.addresses[0]!;
    this.isOurs = isOurs;
  }

  /**
   * Returns the expected behavior for this server. `documentedAs` is how docs/etcd.md#differences-from-etcd describes
   * the difference.
   */
  differs<T>(documentedAs: string, { etcd, ours }: { readonly etcd: T; readonly ours: T }): T {
    if (this.isOurs && !COMPATIBILITY_DOC.includes(documentedAs))
      this.failures.push(`docs/etcd.md does not contain "${documentedAs}"`);
    return this.isOurs ? ours : etcd;
  }

  check(label: string, actual: unknown, expected: unknown): void {
    if (!isDeepStrictEqual(actual, expected))
      this.failures.push(`${label}: got ${inspect(actual)}, expected ${inspect(expected)}`);
  }

  /** Makes a call as a user and checks its outcome. */
  async expect(user: string, rpc: Call, expected: string): Promise<void> {
    const result = await this.callAs(user, rpc);
    const request = JSON.stringify(rpc.request, (_, value) => (value instanceof Uint8Array ? String(Buffer.from(value)) : value));
    this.check(`${user}: ${rpc.name} ${request}`, result.outcome, expected);
    result.close();
  }
}

/** Starts a scenario's server with extra flags. */
export type StartAuthScenario = (flags?: readonly string[], tls?: ClientTls) => Promise<AuthScenario>;

export interface AuthScenarioOptions {
  /** The reason that the scenario cannot run here, or false. */
  readonly skip?: string | false;
}

export type Target = "this server" | "etcd 3.7";

let targets: readonly Target[] = ["this server"];

/** Selects the servers for scenarios defined after this call. */
export function runScenariosAgainst(...selected: readonly Target[]): void {
  targets = selected;
}

/** Registers one test of the scenario per target. */
export function authScenario(
  name: string,
  run: (start: StartAuthScenario, context: TestContext) => Promise<void>,
  options: AuthScenarioOptions = {},
): void {
  for (const target of targets) {
    const isOurs = target === "this server";
    const skip = options.skip || (!isOurs && skipWithout("3.7"));
    void test(`${name} (${target})`, { skip, timeout: 120_000 }, async (context) => {
      let failures: readonly string[] = [];
      await run(async (extraFlags = [], tls) => {
        const flags = ["--heartbeat-interval", "50", "--election-timeout", "500", "--bcrypt-cost", "4", ...extraFlags];
        const settings: ServersOptions = { flags: () => flags, ...(tls && { tls: "clients" }) };
        const servers = await Servers.start(context, isOurs ? "ours" : process.env["NEWEST_ETCD"]!, 1, settings);
        const scenario = new AuthScenario(new RpcTransports(context, servers.addresses[0]!, tls), servers, isOurs);
        failures = scenario.failures;
        return scenario;
      }, context);
      assert.ok(failures.length === 0, failures.join("\n"));
    });
  }
}
