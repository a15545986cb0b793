/** Continuous backup against SeaweedFS, which honors conditional writes, and rclone, which ignores them. */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { mkdirSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { AwsClient } from "aws4fetch";
import { Engine } from "d-engine";
import { withBackupReader } from "../../src/backup/read-backup.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { unlessShort } from "../support/depth.ts";
import { S3_KEYS as keys, seaweedArguments } from "../support/seaweedfs.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

for (const [name, program, honorsConditions] of [
  ["SeaweedFS", process.env["S3_SEAWEEDFS"], true],
  ...unlessShort([["rclone", process.env["S3_RCLONE"], false] as const]),
] as const) {
  test(
    `a backup to ${name} is restored, and concurrent restores get different revisions`,
    { skip: program === undefined && `${name} is not installed` },
    async () => {
      const root = temporaryDirectory();
      mkdirSync(path.join(root, "store"));
      const ports = await freePorts(8);
      const rclone = [
        "serve",
        "s3",
        "store",
        `--addr=127.0.0.1:${ports[0]}`,
        `--auth-key=${keys.accessKeyId},${keys.secretAccessKey}`,
      ];
      const server = spawn(program!, honorsConditions ? seaweedArguments(root, ports) : rclone, { cwd: root, stdio: "ignore" });
      try {
        const endpoint = `http://127.0.0.1:${ports[0]}`;
        const admin = new AwsClient({ ...keys, service: "s3", region: "us-east-1", retries: 0 });
        while ((await admin.fetch(`${endpoint}/bucket`, { method: "PUT" }).catch(() => undefined))?.ok !== true) {
          assert.equal(server.exitCode, null);
          await sleep(200);
        }
        const from = { url: `s3://bucket/my app?endpoint=${endpoint}`, credentials: () => keys };
        await withBackupReader(from, {}, async (reader) => {
          const { bucket } = reader.options;
          // SeaweedFS accepts requests before its volume server has registered.
          while (
            !(await bucket.create("ready", Uint8Array.of(1)).then(
              () => true,
              () => false,
            ))
          )
            await sleep(200);
          for (let at = 0; at < 1_050; at += 10)
            await Promise.all(
              Array.from({ length: 10 }, (_, i) => reader.request(() => bucket.create(`pages/${at + i}`, Uint8Array.of(1)))),
            );
          assert.equal(await bucket.create("pages/0", Uint8Array.of(2)), !honorsConditions);
          await bucket.delete("pages/1");
          assert.deepEqual(
            [await bucket.has("pages/0"), await bucket.has("pages/1"), await bucket.get("pages/1")],
            [true, false, undefined],
          );
          const listed = new Set((await reader.list("pages/")).map((object) => object.name));
          const expected = Array.from({ length: 1_050 }, (_, i) => `pages/${i}`).filter((each) => each !== "pages/1");
          assert.deepEqual(listed, new Set(expected));
        });
        const warnings: string[] = [];
        const engine = await Engine.open({
          dataDir: path.join(root, "old"),
          backup: from,
          closeTimeoutMs: 120_000,
          log: ({ message }) => warnings.push(message),
        });
        await Promise.all(Array.from({ length: 1_000 }, (_, i) => engine.put(`key/${i}`, "v")));
        await engine.close();
        assert.match(warnings.join(), /is not encrypted/);
        const [a, b] = await Promise.all(["a", "b"].map((each) => Engine.restore({ from, dataDir: path.join(root, each) })));
        assert.deepEqual([a!.keys, b!.keys, a!.revision === b!.revision], [1_000, 1_000, false]);
        const denied = { ...from, credentials: () => ({ ...keys, secretAccessKey: "wrong" }) };
        await assert.rejects(Engine.restore({ from: denied, dataDir: path.join(root, "c") }), { code: "PERMISSION_DENIED" });
      } finally {
        server.kill("SIGKILL");
      }
    },
  );
}
