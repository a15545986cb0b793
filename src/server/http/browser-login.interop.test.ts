/** Tests the cookie and WebSockets in a real Chromium, if one is installed. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { test, type TestContext } from "node:test";
import { startWithUsers, fetchAuthToken } from "../test/http-users.ts";
import { launchBrowser, WITHOUT_BROWSER } from "../../../test/support/browser.ts";

/**
 * Starts Chromium. The returned function opens a page, evaluates a function body in it, and
 * resolves with the result.
 */
async function openBrowser(context: TestContext): Promise<(url: string, body: string) => Promise<unknown>> {
  const browser = await launchBrowser();
  context.after(() => browser.close());
  const profile = await browser.newContext();
  return async (url, body) => {
    const page = await profile.newPage();
    await page.goto(url);
    return page.evaluate(`(async () => { ${body} })()`);
  };
}

test(
  "a browser authenticates with a cookie that neither scripts nor other origins can use",
  { skip: WITHOUT_BROWSER, timeout: 120_000 },
  async (context) => {
    const { address, engine } = await startWithUsers(context, { http: { allowedOrigins: ["*"] } });
    // Another port on the same host is the same site, so the browser sends the cookie from its
    // pages.
    const sameSiteServer = createServer((_request, response) => response.end("a page")).listen(0, "127.0.0.1");
    context.after(() => sameSiteServer.close().closeAllConnections());
    await once(sameSiteServer, "listening");
    const run = await openBrowser(context);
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
