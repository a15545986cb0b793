/** Starts real S3 servers on the loopback interface, each with an empty bucket named "bucket". */
import assert from "node:assert/strict";
import { mkdirSync, writeFileSync } from "node:fs";
import path from "node:path";
import type { TestContext } from "node:test";
import { AwsClient } from "aws4fetch";
import { setTimeout as sleep } from "node:timers/promises";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { S3_KEYS, seaweedArguments } from "../support/seaweedfs.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

export type S3ServerName = "MinIO" | "SeaweedFS 4.18" | "SeaweedFS 4.09" | "Garage" | "rclone";

const PROGRAMS: Readonly<Record<S3ServerName, string | undefined>> = {
  MinIO: process.env["S3_MINIO"],
  "SeaweedFS 4.18": process.env["S3_SEAWEEDFS"],
  "SeaweedFS 4.09": process.env["S3_SEAWEEDFS_4_09"],
  Garage: process.env["S3_GARAGE"],
  rclone: process.env["S3_RCLONE"],
};

export interface S3Server {
  /** The URL of a prefix in the bucket. */
  readonly url: string;
  readonly keys: typeof S3_KEYS;
}

/** Garage accepts only keys of its own format. */
const GARAGE_KEYS = { accessKeyId: `GK${"0".repeat(24)}`, secretAccessKey: "0".repeat(64) };

/** Returns the reason to skip a test that needs these servers, or false. */
export function skipWithout(...names: readonly S3ServerName[]): string | false {
  const missing = names.find((name) => PROGRAMS[name] === undefined);
  return missing !== undefined && `${missing} is not installed`;
}

/** Resolves once the bucket accepts objects, which is some time after SeaweedFS accepts requests. */
export async function startS3Server(context: TestContext, name: S3ServerName): Promise<S3Server> {
  const root = temporaryDirectory();
  mkdirSync(path.join(root, "store"));
  const ports = await freePorts(8);
  const address = `127.0.0.1:${ports[0]}`;
  const keys = name === "Garage" ? GARAGE_KEYS : S3_KEYS;
  const environment = {
    HOME: root,
    MINIO_ROOT_USER: keys.accessKeyId,
    MINIO_ROOT_PASSWORD: keys.secretAccessKey,
    MINIO_BROWSER: "off",
    MINIO_UPDATE: "off",
    GARAGE_CONFIG_FILE: "garage.toml",
  };
  const run = (...args: readonly string[]): CliProcess =>
    new CliProcess(context, args, { command: [PROGRAMS[name]!], cwd: root, environment });
  if (name === "MinIO") run("server", "store", `--address=${address}`);
  else if (name === "rclone")
    run("serve", "s3", "store", `--addr=${address}`, `--auth-key=${keys.accessKeyId},${keys.secretAccessKey}`);
  else if (name === "Garage") await startGarage(root, ports, run);
  else run(...seaweedArguments(root, ports));

  const signal = AbortSignal.timeout(120_000);
  const client = new AwsClient({ ...keys, service: "s3", region: "us-east-1", retries: 0 });
  for (const [key, body] of [
    ["", null],
    ["/ready", "1"],
  ] as const)
    while (
      (await client.fetch(`http://${address}/bucket${key}`, { method: "PUT", body, signal }).catch(() => undefined))?.ok !== true
    )
      await sleep(200, undefined, { signal });
  return { url: `s3://bucket/app?endpoint=http://${address}`, keys };
}

async function startGarage(
  root: string,
  ports: readonly number[],
  run: (...args: readonly string[]) => CliProcess,
): Promise<void> {
  const settings = [
    'metadata_dir = "meta"',
    'data_dir = "store"',
    'db_engine = "sqlite"',
    "replication_factor = 1",
    `rpc_bind_addr = "127.0.0.1:${ports[1]}"`,
    `rpc_secret = "${"1".repeat(64)}"`,
    "[s3_api]",
    's3_region = "us-east-1"',
    `api_bind_addr = "127.0.0.1:${ports[0]}"`,
  ];
  writeFileSync(path.join(root, "garage.toml"), settings.join("\n"));
  await run("server").waitForOutput(/S3 API server listening/);
  const configure = async (command: string): Promise<string> => {
    const program = run(...command.split(" "));
    assert.equal(await program.exited, 0, program.stderr);
    return program.stdout;
  };
  await configure(`layout assign --zone a --capacity 1G ${(await configure("node id --quiet")).slice(0, 16)}`);
  await configure("layout apply --version 1");
  await configure(`key import --yes ${GARAGE_KEYS.accessKeyId} ${GARAGE_KEYS.secretAccessKey}`);
  await configure(`key allow --create-bucket ${GARAGE_KEYS.accessKeyId}`);
}
