/** Tests the cookie and WebSockets in a real Chromium, if one is installed. */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import path from "node:path";
import type { Readable, Writable } from "node:stream";
import { test, type TestContext } from "node:test";
import { startWithUsers, fetchAuthToken } from "../test/http-users.ts";
import { isInstalled } from "../test/wire.ts";

/**
 * Starts Chromium. The returned function opens a page, evaluates a function body in it, and
 * resolves with the result.
 */
function openBrowser(context: TestContext): (url: string, body: string) => Promise<unknown> {
  const profile = mkdtempSync(path.join(tmpdir(), "d-engine-browser-"));
  const flags = ["--headless", "--no-sandbox", "--disable-gpu", "--no-proxy-server", "--remote-debugging-pipe"];
  const child = spawn("chromium", [...flags, `--user-data-dir=${profile}`], {
    stdio: ["ignore", "ignore", "ignore", "pipe", "pipe"],
  });
  const exited = once(child, "exit");
  const pending = new Map<number, (result: any) => void>();
  let [buffered, lastId] = ["", 0];
  (child.stdio[4] as Readable).setEncoding("utf8").on("data", (chunk: string) => {
    const messages = (buffered + chunk).split("\0");
    buffered = messages.pop()!;
    for (const { id, result } of messages.map((message) => JSON.parse(message))) pending.get(id)?.(result);
  });
  const send = (method: string, params: object = {}, sessionId?: string): Promise<any> =>
    new Promise((resolve) => {
      pending.set(++lastId, resolve);
      (child.stdio[3] as Writable).write(`${JSON.stringify({ id: lastId, method, params, sessionId })}\0`);
    });
  context.after(async () => {
    child.kill();
    await exited;
    rmSync(profile, { recursive: true, force: true, maxRetries: 10 });
  });
  return async (url, body) => {
    const { targetId } = await send("Target.createTarget", { url: "about:blank" });
    const { sessionId } = await send("Target.attachToTarget", { targetId, flatten: true });
    await send("Page.navigate", { url }, sessionId);
    const expression = `(async () => { ${body} })()`;
    const { result } = await send("Runtime.evaluate", { expression, awaitPromise: true, returnByValue: true }, sessionId);
    return result.value ?? result.description;
  };
}

const skip = isInstalled("chromium") ? false : "Chromium is not installed";

test(
  "a browser authenticates with a cookie that neither scripts nor other origins can use",
  { skip, timeout: 120_000 },
  async (context) => {
    const { address, engine } = await startWithUsers(context, { http: { allowedOrigins: ["*"] } });
    // Another port on the same host is the same site, so the browser sends the cookie from its
    // pages.
    const sameSiteServer = createServer((_request, response) => response.end("a page")).listen(0, "127.0.0.1");
    context.after(() => sameSiteServer.close().closeAllConnections());
    await once(sameSiteServer, "listening");
    const run = openBrowser(context);
    const ownPageUrl = `http://${address}/version`;
    const putOverSocket = `const put = (key, protocols) => new Promise((resolve) => {
    const socket = new WebSocket("ws://${address}/v3/kv/put", protocols);
    socket.onopen = () => socket.send(JSON.stringify({ key: btoa(key) }));
    socket.onmessage = ({ data }) => resolve(JSON.parse(data).message ?? "ok");
  });`;
    const loginScript = `${putOverSocket}
    const before = (await fetch("/kv/a/1")).status;
    await fetch("/login", { method: "POST", body: JSON.stringify({ name: "ann", password: "ann" }) });
    const events = new EventSource("/kv/a/?prefix&watch");
    await new Promise((resolve) => (events.onopen = resolve));
    const event = new Promise((resolve) => events.addEventListener("put", ({ data }) => resolve(JSON.parse(data).key)));
    return [before, document.cookie, await put("a/1"), await event, (await fetch("/kv/a/1")).status];`;
    assert.deepEqual(await run(ownPageUrl, loginScript), [401, "", "ok", "a/1", 200]);

    const crossOriginScript = `${putOverSocket}
    const simple = { method: "POST", mode: "no-cors", credentials: "include" };
    await fetch("http://${address}/v3/kv/put", { ...simple, body: JSON.stringify({ key: btoa("a/forged") }) });
    await fetch("http://${address}/logout", simple);
    return [await put("a/forged"), await put("a/2", ["Bearer", "${await fetchAuthToken(address, "ann")}"])];`;
    const { port } = sameSiteServer.address() as AddressInfo;
    assert.deepEqual(await run(`http://127.0.0.1:${port}/`, crossOriginScript), ["etcdserver: user name is empty", "ok"]);
    assert.equal(await engine.get("a/forged"), undefined);

    const logoutScript = `const before = (await fetch("/kv/a/1")).status;
    await fetch("/logout", { method: "POST" });
    return [before, (await fetch("/kv/a/1")).status];`;
    assert.deepEqual(await run(ownPageUrl, logoutScript), [200, 401]);
  },
);
