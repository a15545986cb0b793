/**
 * Continuous backup against MinIO, which has Object Lock, regions, encryption and a check of the clock, and through Tinyproxy.
 */
import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { createHash } from "node:crypto";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { AwsClient } from "aws4fetch";
import { Engine } from "d-engine";
import { resolveBucketAddress } from "../../src/backup/buckets/bucket-environment.ts";
import { openBucket } from "../../src/backup/buckets/open-bucket.ts";
import { createNodeClock } from "../../src/host/time/node-clock.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { createCertificate, generatePrivateKey } from "../../src/host/tls/node-x509.ts";
import { repoPath } from "../support/paths.ts";
import { S3_KEYS as keys } from "../support/seaweedfs.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const { S3_MINIO: MINIO, PROXY_TINYPROXY: TINYPROXY } = process.env;
const skip = MINIO === undefined && "MinIO is not installed";
const REGION = "eu-west-3";

async function startProgram(
  context: TestContext,
  command: readonly string[],
  readyText: string,
  env = {},
): Promise<() => string> {
  const child = spawn(command[0]!, command.slice(1), { env: { PATH: process.env["PATH"], ...env } });
  context.after(() => void child.kill("SIGKILL"));
  let output = "";
  for (const stream of [child.stdout, child.stderr]) stream.on("data", (chunk: Buffer) => (output += chunk.toString()));
  while (!output.includes(readyText)) {
    assert.equal(child.exitCode, null, output);
    await sleep(50);
  }
  return () => output;
}

/** Returns its port. It uses TLS if `root` has a certificate. */
async function startMinio(context: TestContext, root: string): Promise<number> {
  const [port] = await freePorts(1);
  const flags = [`--address=127.0.0.1:${port}`, `--certs-dir=${root}`];
  await startProgram(context, [MINIO!, "server", path.join(root, "store"), ...flags], "Docs:", {
    HOME: root,
    MINIO_ROOT_USER: keys.accessKeyId,
    MINIO_ROOT_PASSWORD: keys.secretAccessKey,
    MINIO_SITE_REGION: REGION,
    MINIO_KMS_SECRET_KEY: `backups:${Buffer.alloc(32, 1).toString("base64")}`,
    MINIO_BROWSER: "off",
    MINIO_UPDATE: "off",
  });
  return port!;
}

/** @guarantee continuous-backup */
test("a bucket with Object Lock and encryption works from the wrong region and with a wrong clock", { skip }, async (context) => {
  const root = temporaryDirectory();
  const endpoint = `http://127.0.0.1:${await startMinio(context, root)}`;
  const admin = new AwsClient({ ...keys, service: "s3", region: REGION });
  assert.ok(
    (await admin.fetch(`${endpoint}/bucket`, { method: "PUT", headers: { "x-amz-bucket-object-lock-enabled": "true" } })).ok,
  );
  const retention = "<DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention>";
  const body = `<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>${retention}</Rule></ObjectLockConfiguration>`;
  const headers = { "content-md5": createHash("md5").update(body).digest("base64") };
  assert.ok((await admin.fetch(`${endpoint}/bucket?object-lock`, { method: "PUT", headers, body })).ok);

  const url = `s3://bucket/app?endpoint=${endpoint}&region=us-west-2&kmsKeyId=backups`;
  const clock = createNodeClock();
  // Each call is the first of its client, so each kind of request has to be corrected.
  const connect = () => {
    const bucket = openBucket(resolveBucketAddress(url), async () => keys, {
      ...clock,
      wallNow: () => clock.wallNow() + 3_600_000,
    });
    context.after(() => bucket.close());
    return bucket;
  };
  assert.equal(await connect().create("a", new Uint8Array(8 << 20)), true);
  assert.deepEqual([await connect().create("a", Uint8Array.of(1)), await connect().has("a")], [false, true]);
  const stored = await admin.fetch(`${endpoint}/bucket/app/a`, { method: "HEAD" });
  assert.equal(stored.headers.get("x-amz-server-side-encryption"), "aws:kms");
  assert.equal(stored.headers.get("x-amz-object-lock-mode"), "COMPLIANCE");

  await connect().delete("a");
  assert.match(await (await admin.fetch(`${endpoint}/bucket?versions`)).text(), /<DeleteMarker>/);
  await connect().list("", ({ name }) => assert.fail(`${name} is listed`));
  assert.deepEqual([await connect().has("a"), await connect().get("a")], [false, undefined]);
  const outcomes = await Promise.all(Array.from({ length: 8 }, (_, i) => connect().create("a", Uint8Array.of(i))));
  assert.equal(outcomes.filter(Boolean).length, 1, "exactly one create replaces a delete marker");

  const from = { url, credentials: () => keys };
  const engine = await Engine.open({ dataDir: path.join(root, "old"), backup: from, closeTimeoutMs: 120_000, log: () => {} });
  await engine.put("key", "v");
  await engine.close();
  assert.equal((await Engine.restore({ from, dataDir: path.join(root, "new") })).keys, 1);
});

for (const scheme of ["http", "https"])
  test(
    `the backup thread reaches an ${scheme} endpoint through a proxy, unless NO_PROXY exempts it`,
    { skip: skip || (TINYPROXY === undefined && "Tinyproxy is not installed") },
    async (context) => {
      const root = temporaryDirectory();
      const at = (name: string): string => path.join(root, name);
      // This address leads to the local host, but does not bypass the proxy as a loopback address would.
      const host = "0.0.0.0";
      if (scheme === "https") {
        const key = generatePrivateKey();
        writeFileSync(at("private.key"), key);
        writeFileSync(
          at("public.crt"),
          createCertificate({ name: "s3", kind: "server", hosts: [host], validityMs: 3_600_000 }, key),
        );
      }
      mkdirSync(at("store/bucket"), { recursive: true });
      const endpoint = `${scheme}://${host}:${await startMinio(context, root)}`;
      const [port] = await freePorts(1);
      writeFileSync(at("proxy.conf"), `Port ${port}\nListen 127.0.0.1\nBasicAuth ann secret\nLogFile "${at("proxy.log")}"\n`, {
        flag: "wx",
      });
      writeFileSync(at("proxy.log"), "");
      await startProgram(context, [TINYPROXY!, "-d", "-c", at("proxy.conf")], "");
      const log = (): string => readFileSync(at("proxy.log"), "utf8");
      while (!log().includes("Accepting connections")) await sleep(50);

      // A process of its own, because Node.js reads its CAs at startup.
      const backUp = async (name: string, variables: Readonly<Record<string, string>>): Promise<string> => {
        const script = `const { Engine } = await import("d-engine");
          const [, url, dataDir] = process.argv;
          const engine = await Engine.open({ dataDir, backup: { url }, closeTimeoutMs: 60_000 });
          await engine.put("key", "v".repeat(500_000));
          await engine.close();
          process.env.NO_PROXY = "*";
          process.stdout.write(String((await Engine.restore({ from: { url }, dataDir: dataDir + "-new" })).keys));`;
        const env = {
          AWS_ACCESS_KEY_ID: keys.accessKeyId,
          AWS_SECRET_ACCESS_KEY: keys.secretAccessKey,
          NODE_EXTRA_CA_CERTS: at("public.crt"),
          [`${scheme.toUpperCase()}_PROXY`]: `http://ann:secret@127.0.0.1:${port}`,
          ...variables,
        };
        const args = ["--input-type=module", "-e", script, `s3://bucket/${name}?endpoint=${endpoint}`, at(name)];
        return (await promisify(execFile)(process.execPath, args, { env, cwd: repoPath(".") })).stdout;
      };
      assert.equal(await backUp("direct", { NO_PROXY: host }), "1");
      assert.doesNotMatch(log(), /Request/);
      assert.equal(await backUp("proxied", {}), "1");
      assert.match(log(), scheme === "https" ? /CONNECT 0\.0\.0\.0:/ : /PUT http:\/\/0\.0\.0\.0:\d+\/bucket\/proxied\//);
    },
  );
