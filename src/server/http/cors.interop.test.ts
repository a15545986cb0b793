/** Tests `allowedOrigins` in a real Chromium, which uses HTTP/1.1 in plaintext and HTTP/2 with TLS. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { test } from "node:test";
import { launchBrowser, WITHOUT_BROWSER } from "../../../test/support/browser.ts";
import { certificateFor } from "../test/http-users.ts";
import { startServed } from "../test/wire.ts";

test(
  "only a page of an allowed origin can call the server, with a token but no cookie",
  { skip: WITHOUT_BROWSER, timeout: 180_000 },
  async (context) => {
    const pages = createServer((_request, response) => response.end("a page")).listen(0, "127.0.0.1");
    context.after(() => pages.close().closeAllConnections());
    await once(pages, "listening");
    const { port } = pages.address() as AddressInfo;
    const [allowed, foreign] = [`http://127.0.0.1:${port}`, `http://localhost:${port}`];
    const browser = await launchBrowser(["--ignore-certificate-errors"]);
    context.after(() => browser.close());
    const page = await browser.newPage();

    for (const tls of [undefined, certificateFor("server", "server")]) {
      const { address, engine } = await startServed(context, {
        tls,
        maxRequestBytes: 2_048,
        http: { allowedOrigins: [allowed] },
      });
      const url = `${tls === undefined ? "http" : "https"}://${address}`;
      const run = (body: string): Promise<unknown> =>
        page.evaluate(`(async () => {
        const call = (path, init) => fetch("${url}" + path, init);
        const status = (path, init) => call(path, init).then((response) => response.status, () => "blocked");
        const post = (body, headers) =>
          ({ method: "POST", headers: { "content-type": "application/json", ...headers }, body: JSON.stringify(body) });
        ${body}
      })()`);

      await page.goto(foreign);
      const forgery = `return [
      await status("/version"),
      await status("/kv/forged", { method: "PUT", body: "1" }),
      await status("/v3/kv/put", { method: "POST", body: JSON.stringify({ key: btoa("forged") }) }),
    ];`;
      assert.deepEqual(await run(forgery), ["blocked", "blocked", "blocked"]);
      assert.equal(await engine.get("forged"), undefined);

      await page.goto(allowed);
      const streams = `const events = new EventSource("${url}/kv/a?watch");
      await new Promise((onopen, onerror) => Object.assign(events, { onopen, onerror }));
      const event = new Promise((resolve) => events.addEventListener("put", ({ data }) => resolve(JSON.parse(data).key)));
      const watch = (await call("/v3/watch", post({ create_request: { key: btoa("a") } }))).body.getReader();
      await watch.read();
      await call("/kv/a", { method: "PUT", body: "1" });
      const change = new TextDecoder().decode((await watch.read()).value);
      return [await event, change.includes("events"), (await call("/kv/a")).headers.get("x-version")];`;
      assert.deepEqual(await run(streams), ["a", true, "1"]);
      const statuses = `return [
      await status("/v1/openapi.json"),
      await status("/kv/a", { method: "DELETE" }),
      await status("/v1/nothing", post({})),
      await status("/kv/a", { method: "PUT", body: "x".repeat(20_000) }),
      await status("/", post({})),
    ];`;
      assert.deepEqual(await run(statuses), [200, 200, 404, 413, 403]);

      await engine.auth.addUser({ name: "root", password: "root", roles: ["root"] });
      await engine.auth.enable();
      const login = `post({ name: "root", password: "root" })`;
      await page.goto(`${url}/version`);
      const own = `return [await status("/login", ${login}), performance.getEntriesByType("navigation")[0].nextHopProtocol];`;
      assert.deepEqual(await run(own), [200, tls === undefined ? "http/1.1" : "h2"]);
      await page.goto(allowed);
      const credentials = `const { token } = await (await call("/v3/auth/authenticate", ${login})).json();
      return [
        await status("/kv/b"),
        await status("/v3/kv/put", post({ key: btoa("b") }, { authorization: token, "grpc-metadata-hasleader": "true" })),
        await status("/v3/kv/put", { method: "POST", credentials: "include", body: JSON.stringify({ key: btoa("forged") }) }),
      ];`;
      assert.deepEqual(await run(credentials), [401, 200, "blocked"]);
      assert.equal(await engine.get("forged"), undefined);
    }
  },
);
