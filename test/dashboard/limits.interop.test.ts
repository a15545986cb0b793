/** The screen of rate limits and sessions, in a real browser. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { promisify } from "node:util";
import { createExpressSessionStore } from "d-engine/express-session";
import { startWithUsers } from "../../src/server/test/http-users.ts";
import { WITHOUT_BROWSER as skip } from "../support/browser.ts";
import { DashboardPage } from "./dashboard-page.ts";

test(
  "an operator sees limiters, their heaviest keys and session stores, and no response has a session's ID",
  { skip },
  async (context) => {
    const { address, engine } = await startWithUsers(context);
    const store = createExpressSessionStore(engine);
    const limiter = engine.rateLimiter("logins", { max: 5, windowMs: 3_600_000 });
    // The longest is stored as a hash, which the store accepts as its ID.
    const ids = ["secret-1", "secret-2", "secret-3".repeat(20)];
    for (const [at, id] of ids.entries()) {
      await promisify(store.set.bind(store))(id, { cookie: {}, user: at === 0 ? "ann" : "bob" } as never);
      await limiter.consume(id);
    }
    await limiter.consume("203.0.113.7", { cost: 5 });
    await engine.namespace("shop/").rateLimiter("api", { max: 5, windowMs: 3_600_000 }).consume("a");
    const secrets = await store.ids();

    const dashboard = await DashboardPage.open(context, `http://${address}/`);
    const { page } = dashboard;
    const responses: Promise<string>[] = [];
    page.on("response", (response) => responses.push(response.text().catch(() => "")));
    await dashboard.logIn("root");
    await dashboard.click("Limits and sessions");
    await dashboard.row("default").waitFor();
    await dashboard.audit("limits");
    await dashboard.click("Heaviest keys", dashboard.row("logins"));
    await dashboard.sees("203.0.113.7");
    await dashboard.audit("heaviest-keys");
    await dashboard.confirm("Close");
    await page.setViewportSize({ width: 390, height: 820 });
    await dashboard.audit("narrow-limits");
    const received = (await Promise.all(responses)).join();
    assert.deepEqual([received.includes("203.0.113.7"), secrets.filter((id) => received.includes(id))], [true, []]);
  },
);
