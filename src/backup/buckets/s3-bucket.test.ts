/** The S3 client against local servers that apply the rules that AWS documents. */
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer, type IncomingMessage, type OutgoingHttpHeaders } from "node:http";
import type { AddressInfo, Socket } from "node:net";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";
import { createNodeClock } from "../../host/time/node-clock.ts";
import { createCredentialsLoader, resolveBucketAddress, type Variables } from "./bucket-environment.ts";
import { openBucket } from "./open-bucket.ts";
import { S3_CONDITIONS_RECHECK_MS } from "../limits.ts";

type Rejection = readonly [status: number, code?: string, headers?: OutgoingHttpHeaders];

const BODY = Uint8Array.of(1, 2, 3);
const KEYS = { AWS_ACCESS_KEY_ID: "id", AWS_SECRET_ACCESS_KEY: "secret" };
const AWS_URL = "s3://bucket?endpoint=http://s3.us-east-1.amazonaws.com&pathStyle=false";

/** The server is also the proxy, so that it receives the requests for every host. It accepts what `rule` does not reject. */
async function serve(context: TestContext, rule: (request: IncomingMessage) => Rejection | false) {
  const requests: IncomingMessage[] = [];
  const server = createServer((request, response) => {
    requests.push(request);
    const [status, code, headers] = rule(request) || [200];
    request.resume().on("end", () => response.writeHead(status, headers).end(code && `<Error><Code>${code}</Code></Error>`));
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  context.after(() => server.close().closeAllConnections());
  const proxy = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  const real = createNodeClock();
  const time = { aheadMs: 0 };
  const clock = { ...real, now: () => real.now() + time.aheadMs, wallNow: () => real.wallNow() + time.aheadMs };
  const open = (url = AWS_URL, env: Variables = KEYS) => {
    const address = resolveBucketAddress(url, { HTTP_PROXY: proxy, HTTPS_PROXY: proxy });
    const bucket = openBucket(address, createCredentialsLoader(undefined, env), clock);
    context.after(() => bucket.close());
    return bucket;
  };
  return { server, requests, time, open };
}

test("an upload has the checksum that Object Lock requires", async (context) => {
  const md5 = createHash("md5").update(BODY).digest("base64");
  const { open, requests } = await serve(context, ({ headers }) => headers["content-md5"] !== md5 && [400, "InvalidRequest"]);
  assert.deepEqual([await open().create("a", BODY), requests.length], [true, 1]);
});

test("uploads, and no other requests, have signed server-side encryption headers", async (context) => {
  const { open, requests } = await serve(context, ({ method, headers }) =>
    "x-amz-server-side-encryption" in headers
      ? method !== "PUT" && [400, "InvalidArgument"]
      : method === "PUT" && [403, "AccessDenied"],
  );
  await assert.rejects(open().create("a", BODY), { code: "PERMISSION_DENIED", message: /serverSideEncryption/ });
  await open(`${AWS_URL}&serverSideEncryption=AES256`).create("a", BODY);
  const bucket = open(`${AWS_URL}&kmsKeyId=alias/backups`);
  await bucket.create("a", BODY);
  await bucket.get("a");
  const [, managed, kms] = requests.map(({ headers }) => headers);
  assert.equal(managed!["x-amz-server-side-encryption"], "AES256");
  assert.equal(kms!["x-amz-server-side-encryption"], "aws:kms");
  assert.equal(kms!["x-amz-server-side-encryption-aws-kms-key-id"], "alias/backups");
  assert.match(kms!.authorization!, /;x-amz-server-side-encryption;x-amz-server-side-encryption-aws-kms-key-id,/);
});

test("a bucket in another region costs one rejected request, and Location is not followed", async (context) => {
  for (const status of [301, 307, 400]) {
    const { open, requests } = await serve(
      context,
      ({ url, headers }) =>
        !(url!.startsWith("http://bucket.s3.eu-west-3.amazonaws.com/") && headers.authorization!.includes("/eu-west-3/")) && [
          status,
          "",
          { "x-amz-bucket-region": "eu-west-3", location: "http://elsewhere.test/" },
        ],
    );
    const bucket = open();
    assert.deepEqual([await bucket.has("a"), await bucket.create("a", BODY), requests.length], [true, true, 3]);
  }
});

test("a server that keeps redirecting gets a bounded number of requests, all at the configured endpoint", async (context) => {
  let count = 0;
  const { open, requests } = await serve(context, () => [301, "PermanentRedirect", { "x-amz-bucket-region": `r-${count++}` }]);
  await assert.rejects(open("s3://bucket?endpoint=http://storage.test").get("a"), {
    code: "REJECTED",
    message: /check the region/,
  });
  assert.deepEqual(
    requests.map(({ url }) => url),
    Array.from({ length: 4 }, () => "http://storage.test/bucket/a"),
  );
});

test("a wrong clock costs one rejected request, and so does its correction", async (context) => {
  const { open, requests, time } = await serve(context, ({ headers }) => {
    const signedAt = Date.parse(String(headers["x-amz-date"]).replace(/(....)(..)(..T..)(..)/, "$1-$2-$3:$4:"));
    return !(Math.abs(signedAt - Date.now()) < 900_000) && [403, "RequestTimeTooSkewed"];
  });
  const bucket = open();
  for (const aheadMs of [3_600_000, -86_400_000, 0]) {
    time.aheadMs = aheadMs;
    requests.length = 0;
    assert.deepEqual([await bucket.has("a"), await bucket.create("a", BODY), requests.length], [true, true, 3]);
  }
});

test("a rotated credentials file is read again, and the call that found the old session expired succeeds", async (context) => {
  const file = path.join(temporaryDirectory(), "credentials");
  const environment = process.env;
  context.after(() => void (process.env = environment));
  process.env = { AWS_SHARED_CREDENTIALS_FILE: file, AWS_CONFIG_FILE: `${file}.none`, AWS_EC2_METADATA_DISABLED: "true" };
  let session = "";
  const { open, requests } = await serve(
    context,
    ({ headers }) => headers["x-amz-security-token"] !== session && [400, "ExpiredToken"],
  );
  const bucket = open(AWS_URL, {});
  for (const call of [() => bucket.get("a"), () => bucket.create("a", BODY), () => bucket.has("a")]) {
    session += "x";
    writeFileSync(file, `[default]\naws_access_key_id = id\naws_secret_access_key = secret\naws_session_token = ${session}\n`);
    await call();
  }
  session = "revoked";
  await assert.rejects(bucket.get("a"), { code: "PERMISSION_DENIED" });
  assert.equal(requests.length, 6, "unchanged credentials are not sent again");
});

test("once a server has accepted a conditional create, no 501 removes the condition", async (context) => {
  let isFailing = false;
  const { open, requests } = await serve(context, () => isFailing && [501, "NotImplemented"]);
  const bucket = open();
  await bucket.create("a", BODY);
  isFailing = true;
  await assert.rejects(bucket.create("a", BODY), { code: "UNAVAILABLE" });
  isFailing = false;
  await bucket.create("a", BODY);
  assert.deepEqual(
    requests.map(({ headers }) => headers["if-none-match"]),
    ["*", "*", "*"],
  );
});

test("neither a spurious 501 nor one with another cause removes the condition from the first creates", async (context) => {
  const unimplemented: Rejection = [501, "NotImplemented"];
  const rejections: Rejection[] = [[501], unimplemented, unimplemented, unimplemented, unimplemented];
  const { open } = await serve(context, ({ headers }) => rejections.shift() ?? ("if-none-match" in headers && [412]));
  const bucket = open();
  await assert.rejects(bucket.create("a", BODY), { code: "UNAVAILABLE" });
  await assert.rejects(bucket.create("a", BODY), { code: "UNAVAILABLE" });
  assert.equal(await bucket.create("a", BODY), false);
});

/** @guarantee discovery */
test("discovery's objects never lose their condition, even after a backup's have", async (context) => {
  const { open, requests } = await serve(context, ({ headers }) => "if-none-match" in headers && [501, "NotImplemented"]);
  const bucket = open();
  await assert.rejects(bucket.create("discovery/generations/1", BODY), { code: "UNSUPPORTED" });
  await bucket.create("a", BODY);
  await assert.rejects(bucket.create("discovery/generations/1", BODY), { code: "UNSUPPORTED" });
  assert.equal(requests.filter(({ headers }) => !("if-none-match" in headers)).length, 1);
});

test("a server that does not implement conditions gets plain uploads, and is asked again later", async (context) => {
  let rejection: Rejection = [501, "NotImplemented"];
  const { open, requests, time } = await serve(context, ({ headers }) => "if-none-match" in headers && rejection);
  const bucket = open();
  assert.deepEqual([await bucket.create("a", BODY), await bucket.create("b", BODY), requests.length], [true, true, 4]);
  rejection = [412];
  time.aheadMs = S3_CONDITIONS_RECHECK_MS;
  assert.equal(await bucket.create("a", BODY), false);
});

test("a read is repeated if the server closes its pooled connection, and a write is not", async (context) => {
  let isClosing = false;
  const { open, requests } = await serve(context, ({ socket }) => {
    if (isClosing) socket.destroy();
    return (isClosing = false);
  });
  const bucket = open();
  // Node.js does not pool a connection after a response to HEAD that has no length, so this uses GET.
  await bucket.get("a");
  isClosing = true;
  assert.deepEqual([(await bucket.get("a"))?.byteLength, requests.length], [0, 3]);
  isClosing = true;
  await assert.rejects(bucket.create("a", BODY), { code: "UNAVAILABLE" });
});

test("a proxy's rejection is not taken for the server's response, and close() ends a tunnel that is being opened", async (context) => {
  const { open, server } = await serve(context, () => false);
  const bucket = open("s3://bucket");
  server.once("connect", (_, socket: Socket) => socket.end("HTTP/1.1 404 Not Found\r\n\r\n"));
  await assert.rejects(bucket.has("a"), { code: "UNAVAILABLE", message: /rejected CONNECT with HTTP status 404/ });
  const rejected = assert.rejects(bucket.has("a"), { code: "UNAVAILABLE", message: /closed/ });
  const [{ url }, socket] = (await once(server, "connect")) as [IncomingMessage, Socket];
  assert.equal(url, "bucket.s3.us-east-1.amazonaws.com:443");
  const closed = new Promise((resolve) => socket.on("error", resolve).on("end", resolve).resume());
  bucket.close();
  await Promise.all([rejected, closed]);
  socket.destroy();
});

test("an unusable proxy is rejected at startup without its password, unless NO_PROXY exempts the bucket", () => {
  const env = { HTTPS_PROXY: "socks5://ann:secret@proxy" };
  assert.throws(() => resolveBucketAddress("s3://bucket", env), {
    code: "INVALID_ARGUMENT",
    message: /^(?!.*secret).*HTTPS_PROXY/,
  });
  assert.equal(resolveBucketAddress("s3://bucket", { ...env, NO_PROXY: ".amazonaws.com" }).kind, "s3");
});
