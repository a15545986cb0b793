/** A cluster for testing `d-engine cert`. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import path from "node:path";
import type { TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Servers } from "../../server/test/servers.ts";
import { run, type CliResult } from "./run-cli.ts";

export const NAMES: readonly string[] = ["n1", "n2", "n3"];

/** Three members that use TLS everywhere, with certificates from the `certs` directory. */
export class SecureCluster {
  readonly servers: Servers;
  readonly endpoints: readonly string[];
  readonly #directory: string;

  private constructor(directory: string, servers: Servers) {
    this.#directory = directory;
    this.servers = servers;
    this.endpoints = servers.addresses.map((address) => `https://${address}`);
  }

  static async start(context: TestContext, directory: string): Promise<SecureCluster> {
    const flags = (name: string): readonly string[] => {
      const file = (part: string): string => path.join(directory, "certs", name, `${part}.pem`);
      return [
        ...["--log-format", "text", "--cert-file", file("cert"), "--key-file", file("key"), "--trusted-ca-file", file("ca")],
        ...[
          "--client-cert-auth",
          "--peer-cert-file",
          file("cert"),
          "--peer-key-file",
          file("key"),
          "--peer-trusted-ca-file",
          file("ca"),
        ],
      ];
    };
    return new SecureCluster(
      directory,
      await Servers.start(context, "ours", NAMES.length, { tls: "members and clients", flags }),
    );
  }

  /** Waits until every member has loaded the new peer and client certificates. */
  async waitForReloads(times: number): Promise<void> {
    const counts = (): number[] => this.servers.programs().map(({ stderr }) => stderr.split("reloaded certificates").length - 1);
    while (counts().some((count) => count < 2 * times)) await sleep(50);
  }

  /** Runs a command as the client `app`, over a new connection. */
  call(...args: readonly string[]): Promise<CliResult> {
    return run([...args, ...this.#tls("cacert", "cert", "key"), "--endpoints", this.endpoints.join(",")]);
  }

  etcdctl(...args: readonly string[]): string {
    const command = [...args, ...this.#tls("cacert", "cert", "key"), "--endpoints", this.endpoints.join(",")];
    const { stdout, stderr, status } = spawnSync("etcdctl", command, {
      env: { ...process.env, ETCDCTL_API: "3" },
      encoding: "utf8",
    });
    assert.equal(status, 0, stderr);
    return stdout;
  }

  #tls(...options: readonly string[]): readonly string[] {
    const file = (part: string): string => path.join(this.#directory, "certs", "app", `${part}.pem`);
    return options.flatMap((option) => [`--${option}`, file(option === "cacert" ? "ca" : option)]);
  }
}
