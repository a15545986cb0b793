/** Three servers with TLS, a backup and a small quota, into which faults are injected from outside the processes. */
import { renameSync, writeFileSync } from "node:fs";
import path from "node:path";
import type { TestContext } from "node:test";
import { connect, type Client } from "d-engine/client";
import { createCertificate, generatePrivateKey } from "../../src/host/tls/node-x509.ts";
import { run, type CliResult } from "../../src/cli/test/run-cli.ts";
import { DAY_MS } from "../../src/host/time/time-units.ts";
import { Servers } from "../../src/server/test/servers.ts";
import { S3_ENVIRONMENT, startMemoryS3, type MemoryS3 } from "../support/memory-s3.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

export const NAMES: readonly string[] = ["n1", "n2", "n3"];
export const QUOTA_BYTES: number = 16 << 20;

export interface MonitoredCluster {
  readonly servers: Servers;
  readonly s3: MemoryS3;
  /** The client and the CLI use n1 alone. */
  readonly client: Client;
  cli(...args: readonly string[]): Promise<CliResult>;
  /** Sets a member's wall clock ahead of the real time. */
  setClock(name: string, offsetSeconds: number): void;
  /** Replaces a member's client-facing certificate. */
  issueCertificate(name: string, validityMs: number): void;
}

export async function startMonitoredCluster(context: TestContext, libfaketime: string): Promise<MonitoredCluster> {
  const directory = temporaryDirectory();
  const file = (name: string): string => path.join(directory, name);
  const replaceFile = (name: string, text: string): void => {
    writeFileSync(file("new"), text);
    renameSync(file("new"), file(name));
  };
  const [caKey, key] = [generatePrivateKey(), generatePrivateKey()];
  const ca = { key: caKey, cert: createCertificate({ name: "ca", kind: "ca", hosts: [], validityMs: DAY_MS }, caKey) };
  replaceFile("ca.pem", ca.cert);
  replaceFile("key.pem", key);
  const setClock = (name: string, offsetSeconds: number): void => replaceFile(`${name}.clock`, `+${offsetSeconds}`);
  const issueCertificate = (name: string, validityMs: number): void =>
    replaceFile(`${name}.pem`, createCertificate({ name, kind: "server", hosts: ["127.0.0.1"], validityMs }, key, ca));
  for (const name of NAMES) {
    setClock(name, 0);
    issueCertificate(name, DAY_MS);
  }
  const s3 = await startMemoryS3();
  context.after(() => s3.close());
  const servers = await Servers.start(context, "ours", NAMES.length, {
    tls: "clients",
    flags: (name) => [
      ...["--cert-file", file(`${name}.pem`), "--key-file", file("key.pem")],
      ...["--backup-url", s3.url, "--quota-backend-bytes", String(QUOTA_BYTES)],
    ],
    environment: (name) => ({
      ...S3_ENVIRONMENT,
      LD_PRELOAD: libfaketime,
      FAKETIME_TIMESTAMP_FILE: file(`${name}.clock`),
      FAKETIME_CACHE_DURATION: "1",
      FAKETIME_DONT_FAKE_MONOTONIC: "1",
      FAKETIME_FORCE_MONOTONIC_FIX: "0",
      NO_FAKE_STAT: "1",
    }),
  });
  const endpoint = `https://${servers.addresses[0]}`;
  const client = await connect({ endpoints: [endpoint], tls: { ca: ca.cert }, discoverMembers: false, timeoutMs: 30_000 });
  context.after(() => client.close());
  const cli = (...args: readonly string[]): Promise<CliResult> =>
    run([...args, "--endpoints", endpoint, "--cacert", file("ca.pem")]);
  return { servers, s3, client, cli, setClock, issueCertificate };
}
