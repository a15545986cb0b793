/** @guarantee discovery */
/** The probe through the S3 client, against local servers that handle overlapping writes as real ones do. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { buffer } from "node:stream/consumers";
import { test, type TestContext } from "node:test";
import { resolveBucketAddress } from "../../backup/buckets/bucket-environment.ts";
import { openBucket } from "../../backup/buckets/open-bucket.ts";
import { createNodeClock } from "../../host/time/node-clock.ts";
import { createNodeRandom } from "../../host/node-random.ts";
import { until } from "../../host/test/until.ts";
import { DISCOVERY_PROBE_ROUNDS, StoreProbe } from "./store-probe.ts";

interface Upload {
  readonly name: string;
  /** Settles when the previous upload of this name has been handled. Undefined if none is in flight. */
  readonly rival: Promise<unknown> | undefined;
  readonly body: Promise<Buffer>;
  exists(): boolean;
  /** Returns the status 200. */
  store(body: Buffer): number;
}

type Put = (upload: Upload) => Promise<number>;

const atomically: Put = async ({ body, exists, store }) => {
  const bytes = await body;
  return exists() ? 412 : store(bytes);
};

async function serve(context: TestContext, put: Put) {
  const objects = new Map<string, Buffer>();
  const uploads = new Map<string, Promise<number>>();
  const server = createServer((request, response) => {
    const name = request.url!;
    if (request.method === "DELETE") objects.delete(name);
    if (request.method !== "PUT") return void response.writeHead(objects.has(name) ? 200 : 404).end(objects.get(name));
    const upload = put({
      name,
      rival: uploads.get(name),
      body: buffer(request).catch(() => Buffer.alloc(0)),
      exists: () => objects.has(name),
      store: (bytes) => objects.set(name, bytes) && 200,
    });
    uploads.set(name, upload);
    void upload.then((status) => {
      if (uploads.get(name) === upload) uploads.delete(name);
      response.writeHead(status).end(status === 501 ? "<Code>NotImplemented</Code>" : undefined);
    });
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  const clock = createNodeClock();
  const address = resolveBucketAddress(`s3://bucket?endpoint=http://127.0.0.1:${(server.address() as AddressInfo).port}`, {});
  const bucket = openBucket(address, async () => ({ accessKeyId: "id", secretAccessKey: "secret" }), clock);
  context.after(() => {
    bucket.close();
    server.close().closeAllConnections();
  });
  return { objects, probe: new StoreProbe({ bucket, clock, random: createNodeRandom() }) };
}

const CORRECT: Readonly<Record<string, Put>> = {
  "checks when it stores": atomically,
  "makes the second writer wait for the first": async (upload) => {
    await upload.rival;
    return upload.exists() ? 412 : upload.store(await upload.body);
  },
  "rejects the second writer with a conflict": async (upload) => (upload.rival === undefined ? atomically(upload) : 409),
  "loses the winner's response": async (upload) => ((await atomically(upload)) === 200 ? 500 : 412),
};

for (const [behavior, put] of Object.entries(CORRECT)) {
  test(`the probe accepts a server that ${behavior}`, async (context) => {
    const { probe, objects } = await serve(context, put);
    assert.equal(await probe.run(), undefined);
    await until(() => objects.size === 0);
  });
}

test("the probe accepts a server that allows one write a second to a name", async (context) => {
  const writtenAt = new Map<string, number>();
  const { probe } = await serve(context, async (upload) => {
    await upload.body;
    if (performance.now() - (writtenAt.get(upload.name) ?? Number.NEGATIVE_INFINITY) < 1_000) return 429;
    writtenAt.set(upload.name, performance.now());
    return atomically(upload);
  });
  assert.equal(await probe.run(), undefined);
});

const FLAWED: Readonly<Record<string, readonly [Put, RegExp]>> = {
  "rejects the condition": [({ body }) => body.then(() => 501), /does not implement/],
  "ignores the condition": [async ({ body, store }) => store(await body), /ignores/],
  "ignores the condition, but reports conflicts": [
    async ({ rival, body, store }) => (rival ? 409 : store(await body)),
    /ignores/,
  ],
  "checks before it reads the body": [async ({ body, exists, store }) => (exists() ? 412 : store(await body)), /accepts both/],
  "stores what it rejects": [
    async ({ body, exists, store }) => {
      const bytes = await body;
      const status = exists() ? 412 : 200;
      store(bytes);
      return status;
    },
    /stores the loser/,
  ],
};

for (const [behavior, [put, flaw]] of Object.entries(FLAWED)) {
  test(`the probe rejects a server that ${behavior}`, async (context) => {
    const { probe, objects } = await serve(context, put);
    assert.match(String(await probe.run()), flaw);
    assert.equal(objects.size, 0);
  });
}

test("a failed probe repeats only the rounds that are missing", async (context) => {
  let [stored, capacity] = [0, DISCOVERY_PROBE_ROUNDS - 1];
  const { probe } = await serve(context, (upload) =>
    atomically({ ...upload, store: (bytes) => (stored < capacity && ++stored > 0 ? upload.store(bytes) : 507) }),
  );
  await assert.rejects(probe.run(), { code: "UNAVAILABLE" });
  capacity = Number.POSITIVE_INFINITY;
  assert.deepEqual([await probe.run(), stored], [undefined, DISCOVERY_PROBE_ROUNDS]);
});
