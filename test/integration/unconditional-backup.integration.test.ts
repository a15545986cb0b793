/** A backup to an S3 server that rejects conditional writes. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { test } from "node:test";
import { until } from "../../src/host/test/until.ts";
import { installApplication, ScriptedApplication } from "../support/scripted-application.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

test("a backup that drops the condition of its uploads warns once", async (context) => {
  let uploads = 0;
  const server = createServer((request, response) => {
    request.resume().on("end", () => {
      if ("if-none-match" in request.headers) return void response.writeHead(501).end("<Code>NotImplemented</Code>");
      if (request.method === "PUT") uploads++;
      response.end("<ListBucketResult></ListBucketResult>");
    });
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  context.after(() => server.close().closeAllConnections());
  const url = `s3://bucket?endpoint=http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const application = new ScriptedApplication(context, [process.execPath, installApplication()]);
  await application.run(`void Object.assign(process.env, { AWS_ACCESS_KEY_ID: "id", AWS_SECRET_ACCESS_KEY: "secret" })`);
  await application.open({ dataDir: temporaryDirectory(), backup: { url } });
  await until(() => uploads > 0);
  await application.run(`void (await engine.put("a", "1"))`);
  await until(() => uploads > 1);
  await application.close();
  assert.equal(application.stderr.match(/does not implement conditional writes/g)?.length, 1, application.stderr);
});
