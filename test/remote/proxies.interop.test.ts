/** connect() behind real proxies: with the configurations of docs/production.md#behind-a-proxy, and with nginx's defaults. */
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { once } from "node:events";
import type { AddressInfo } from "node:net";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { waitUntil } from "../adapters/replicas.ts";
import { test, type TestContext } from "node:test";
import { TOKEN_LENGTH_MAX } from "../../src/wire/limits.ts";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import type { Client, ConnectOptions } from "../../src/index.ts";
import { startServed } from "../../src/server/test/wire.ts";
import { createBatchReader, connectForTest } from "../../src/remote/test/clients.ts";
import { readSection } from "../docs/documents.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const PROXIES_DOC = readSection("docs/production.md", "Behind a proxy");
const LONG_TIMEOUTS = { timeoutMs: 60_000, connectTimeoutMs: 20_000, pingTimeoutMs: 60_000, waitForServerMs: 60_000 };

interface Proxy {
  readonly program: string | undefined;
  /** The language of its code block in the documentation. */
  readonly language: string;
  argumentsFor(file: string): readonly string[];
  wrapConfig?(configuration: string, directory: string): string;
}

const NGINX: Proxy = {
  program: process.env["PROXY_NGINX"],
  language: "nginx",
  argumentsFor: (file) => ["-e", "stderr", "-c", file],
  wrapConfig: (configuration, directory) => {
    const paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((name) => `${name}_temp_path ${directory}/${name};`);
    return (
      `daemon off; master_process off; pid ${directory}/pid; ` +
      `events {} http { access_log off; ${paths.join(" ")} ${configuration} }`
    );
  },
};
const PROXIES: Readonly<Record<string, Proxy>> = {
  nginx: NGINX,
  HAProxy: { program: process.env["PROXY_HAPROXY"], language: "haproxy", argumentsFor: (file) => ["-db", "-f", file] },
  Envoy: {
    program: process.env["PROXY_ENVOY"],
    language: "yaml",
    argumentsFor: (file) => ["--disable-hot-restart", "--concurrency", "1", "-c", file],
  },
};

function startProxy(context: TestContext, proxy: Proxy, configuration: string): void {
  const directory = temporaryDirectory();
  const file = path.join(directory, `proxy.${proxy.language}`);
  writeFileSync(file, proxy.wrapConfig?.(configuration, directory) ?? configuration);
  const program = new CliProcess(context, proxy.argumentsFor(file), { command: [proxy.program!] });
  void program.exited.then((status) => status === "SIGKILL" || context.diagnostic(program.stderr));
}

/** Returns a client, and a function that returns how many connections it has lost. */
async function connectThroughProxy(
  context: TestContext,
  port: number,
  options: Partial<ConnectOptions> = {},
): Promise<[Client, () => number]> {
  let disconnects = 0;
  const log = ({ message }: { message: string }): void => void (disconnects += Number(message === "connection lost"));
  return [
    await connectForTest(context, { endpoints: [`127.0.0.1:${port}`], ...LONG_TIMEOUTS, log, ...options }),
    () => disconnects,
  ];
}

for (const [name, proxy] of Object.entries(PROXIES)) {
  const skip = proxy.program === undefined && `${name} is not installed`;
  test(
    `the documented configuration of ${name} carries large calls and tokens, and survives a member`,
    { skip },
    async (context) => {
      const [port, ...peerPorts] = (await freePorts(4)) as [number, ...number[]];
      const bootstrap = Object.fromEntries(peerPorts.map((peerPort, i) => [`n${i + 1}`, `127.0.0.1:${peerPort}`]));
      const members = await Promise.all(
        Object.entries(bootstrap).map(([member, listen]) =>
          startServed(
            context,
            { advertise: [`http://127.0.0.1:${port}`] },
            { name: member, bootstrap, peer: { listen }, timeoutMs: 60_000 },
          ),
        ),
      );
      const ports = [port, ...members.map(({ address }) => address.split(":")[1])];
      const configuration = new RegExp(`\`\`\`${proxy.language}\n([^\`]*)`)
        .exec(PROXIES_DOC)![1]!
        .replaceAll(
          /1?0\.0\.0\.(\d)(:|, port_value: )2379/g,
          (_, host: string, separator: string) => `127.0.0.1${separator}${ports[Number(host)]}`,
        );
      startProxy(context, proxy, configuration);

      const auth = { token: "t".repeat(TOKEN_LENGTH_MAX) };
      const [client, disconnects] = await connectThroughProxy(context, port, { auth });
      const [etcdClient] = await connectThroughProxy(context, port, { auth, protocol: "etcd" });
      for (const caller of [client, etcdClient]) for (let i = 0; i < 3; i++) await caller.put("large", "x".repeat(1_200_000));
      assert.equal(disconnects(), 0);

      const { revision } = await client.put("n", "0");
      const watches = [client, etcdClient].map((caller) => createBatchReader(caller.watch("n", { fromRevision: revision + 1 })));
      const lock = await client.lock("report", { leaseTtlMs: 60_000 });
      const { memberId } = await client.maintenance.status();
      const victim = members.find(({ engine }) => engine.memberId === memberId)!;
      await victim.server.close({ graceMs: 0 });
      await victim.engine.close();
      assert.equal(await client.increment("n"), 1);
      for (const next of watches) assert.equal((await next()).kind, "events");
      assert.equal(lock.signal.aborted, false);
      await Promise.all([client.close(), etcdClient.close()]);
    },
  );
}

async function startDefaultNginx(context: TestContext): Promise<number> {
  const [port] = (await freePorts(1)) as [number];
  const { address } = await startServed(context, { advertise: [`http://127.0.0.1:${port}`] });
  startProxy(context, NGINX, `server { listen 127.0.0.1:${port} http2; location / { grpc_pass grpc://${address}; } }`);
  return port;
}

const WITH_NGINX = { skip: NGINX.program === undefined && "nginx is not installed" };

/** @guarantee remote-clients */
test("behind nginx's defaults, an oversized write fails alone", WITH_NGINX, async (context) => {
  const [client, disconnects] = await connectThroughProxy(context, await startDefaultNginx(context));
  const before = client.increment("n");
  const large = client.put("large", "x".repeat(1_200_000));
  const after = client.increment("n");
  await assert.rejects(large, { code: "REJECTED", message: /client_max_body_size 0/ });
  assert.deepEqual([await before, await after, await client.get("large")], [1, 2, undefined]);
  assert.equal(disconnects(), 2);
  await assert.rejects(client.getMany(Array.from({ length: 120 }, () => "k".repeat(10_000))), { code: "REJECTED" });
  await client.close();
});

test(
  "behind nginx's defaults, writes that exceed its limit only together are applied once and in order",
  WITH_NGINX,
  async (context) => {
    const [client, disconnects] = await connectThroughProxy(context, await startDefaultNginx(context));
    const writes = Array.from({ length: 40 }, (_, i) => client.put("k", "x".repeat(i % 10 === 9 ? 950_000 : 50_000)));
    const revisions = (await Promise.all(writes)).map(({ revision }) => revision);
    assert.deepEqual(
      revisions,
      Array.from(revisions.keys(), (i) => revisions[0]! + i),
    );
    assert.ok(disconnects() > 3);
    await client.close();
  },
);

test("with etcd's protocol, no write fails when nginx retires a connection after 1,000 requests", WITH_NGINX, async (context) => {
  const [client, disconnects] = await connectThroughProxy(context, await startDefaultNginx(context), { protocol: "etcd" });
  const write = async (key: string): Promise<void> => {
    for (let version = 1; version <= 150; version++) {
      await client.put(key, "v");
      assert.equal((await client.get(key))?.version, version);
    }
  };
  await Promise.all(Array.from({ length: 8 }, (_, i) => write(`k${i}`)));
  assert.ok(disconnects() >= 2);
  await client.close();
});

/** @guarantee channels */
test("behind nginx's defaults, event streams deliver at once and outlive its read timeout", WITH_NGINX, async (context) => {
  const [port] = (await freePorts(1)) as [number];
  const { address, engine } = await startServed(context);
  // The examples are compiled separately.
  const { createApp } = await import(new URL("../../examples/service/app.ts", import.meta.url).href);
  const application = createApp(engine, "replica", "secret").listen(0, "127.0.0.1");
  context.after(() => application.close().closeAllConnections());
  await once(application, "listening");
  const exports = engine.queue("exports");
  await exports.pause();
  const locations =
    `location / { proxy_pass http://${address}; ` +
    `} location /api/ { proxy_pass http://127.0.0.1:${(application.address() as AddressInfo).port}; }`;
  startProxy(context, NGINX, `server { listen 127.0.0.1:${port}; ${locations} }`);
  const url = `http://127.0.0.1:${port}`;
  await waitUntil(() =>
    fetch(`${url}/readyz`).then(
      ({ ok }) => ok,
      () => false,
    ),
  );
  const follow = async (target: string, init?: RequestInit): Promise<(text: string) => Promise<void>> => {
    const reader = (await fetch(url + target, init)).body!.pipeThrough(new TextDecoderStream()).getReader();
    return async (text) => {
      for (let received = ""; !received.includes(text);)
        received += (await reader.read()).value ?? assert.fail(`${target} has ended`);
    };
  };

  const etcdWatch = await follow("/v3/watch", { method: "POST", body: JSON.stringify({ create_request: { key: btoa("a") } }) });
  await etcdWatch("created");
  const post = (target: string, cookie: string): Promise<Response> =>
    fetch(url + target, { method: "POST", headers: { cookie, "content-type": "application/json" }, body: '{"user":"ann"}' });
  const cookie = (await post("/api/login", "")).headers.get("set-cookie")!.split(";")[0]!;
  const { id } = (await (await post("/api/exports", cookie)).json()) as { id: string };
  const job = await follow(`/api/exports/${id}/events`, { headers: { cookie } });
  await job("waiting");
  const [watch, channel] = [await follow("/kv/a?watch"), await follow("/v1/channels/news/messages")];
  await sleep(63_000);
  await Promise.all([engine.put("a", "1"), engine.channel("news").publish(1), exports.cancel(id)]);
  await Promise.all([watch("event: put"), channel("event: message"), job("canceled")]);
});
