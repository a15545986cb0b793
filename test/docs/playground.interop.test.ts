/** The playground's scenarios, reproducibility, sandbox and accessibility. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import path from "node:path";
import { test, type TestContext } from "node:test";
import axe from "axe-core";
import type { Page } from "playwright-core";
import { WITHOUT_BROWSER as skip, launchBrowser } from "../support/browser.ts";
import { repoPath } from "../support/paths.ts";
import { startPlayground, type Outcome, type Playground } from "./playground.ts";

const SCREENSHOTS = process.env["D_ENGINE_TEST_SCREENSHOTS"];
const EVERY_FAULT =
  "#scenario=queue&nodes=5&at=60000&faults=0.cut.n1.n2_2000.pause.n3_4000.resume.n3_4000.crash.n4_4000.restart.n4_6000.reconnect.n1.n2_9000.wipe.n5_25000.isolate.n1_30000.heal";

const withCode = (program: string, atMs = 1_000): string => `#at=${atMs}&code=${Buffer.from(program).toString("base64url")}`;
const captures = (text: string, pattern: RegExp): string[] => [...text.matchAll(pattern)].map((match) => match[1]!);
const click = (page: Page, name: string | RegExp): Promise<void> => page.getByRole("button", { name, exact: true }).click();
const waitForNotice = (page: Page, text: string): Promise<void> => page.getByRole("status").getByText(text).waitFor();
const waitForOutput = (page: Page, text: string): Promise<void> => page.getByRole("log").getByText(text).first().waitFor();

/** The outcomes that the page describes. */
const OUTCOMES: Record<string, (output: string) => void> = {
  lock(output) {
    assert.match(output, /(n\d) acquired[^]*isolate \1[^]*\1 lost the lock[^]*(?!\1)n\d acquired[^]*\1 fenced off/);
    const tokens = captures(output, /wrote with token (\d+)/g).map(Number);
    assert.deepEqual(
      tokens,
      tokens.toSorted((a, b) => a - b),
    );
  },
  cron(output) {
    assert.match(output, /(n\d) ran .* second 10,[^]*crash \1[^]*is the leader[^]*(?!\1)n\d ran .* second 20, \d{4} ms late/);
    assert.deepEqual(captures(output, /second (\d+)/g), ["10", "20", "30", "40"]);
    assert.doesNotMatch(output, /skipped/);
  },
  queue(output) {
    assert.match(output, /(n\d) started invoice 3[^]*crash \1[^]*(?!\1)n\d started invoice 3[^]*billed = 6/);
    assert.equal(
      captures(output, /started invoice (\d)/g)
        .sort()
        .join(""),
      "1233456",
    );
    assert.equal(
      captures(output, /finished invoice (\d)/g)
        .sort()
        .join(""),
      "123456",
    );
  },
};

async function checkSimulation(context: TestContext, { replay }: Playground): Promise<void> {
  for (const [scenario, check] of Object.entries(OUTCOMES)) {
    await context.test(`the ${scenario} scenario ends as described`, async () => {
      for (const settings of ["nodes=3", "nodes=5", "seed=2", "seed=3&nodes=5"]) {
        const { output } = await replay(`#scenario=${scenario}&${settings}&at=45000`);
        check(output);
        assert.doesNotMatch(output, / s error /);
      }
      const withoutQuorum = await replay(`#scenario=${scenario}&faults=6000.crash.n1_6000.crash.n2_6000.crash.n3&at=45000`);
      assert.throws(() => check(withoutQuorum.output));
    });
  }

  await context.test("the trace depends on the seed and on a fault's time, but not on the steps", async () => {
    const expected = await replay(EVERY_FAULT);
    for (const stepMs of [7, 1_000]) assert.deepEqual(await replay(EVERY_FAULT, stepMs), expected);
    for (const changed of [`${EVERY_FAULT}&seed=2`, EVERY_FAULT.replace("9000.wipe", "9001.wipe")])
      assert.notEqual((await replay(changed)).traceHash, expected.traceHash);
  });

  await context.test("an application pauses, dies and restarts with its node, even after a wipe", async () => {
    const program = "cluster.onStart(async ({ log, sleep }) => { for (let i = 0; i < 3; i++, await sleep(1000)) log(i); })";
    const { output, statuses } = await replay(
      `${withCode(program, 40_000)}&faults=500.pause.n1_1500.resume.n1_2000.crash.n1_4000.wipe.n1`,
    );
    assert.deepEqual(captures(output, /s n1 (\d)/g), ["0", "1", "0", "1", "2"]);
    assert.match(output, /^1\.5 s n1 1$/m);
    assert.deepEqual(statuses.toSorted(), ["follower", "follower", "leader"]);
  });

  await context.test("a link with an invalid field is rejected", async () => {
    const faults = ["1.crash.n4", "1.cut.n1.n1", "1.constructor", "-1.heal", Array(201).fill("1.heal").join("_")];
    for (const field of [
      "scenario=x",
      "seed=1.5",
      "nodes=4",
      "at=600001",
      "code=*",
      `code=${"YWFh".repeat(5_334)}`,
      ...faults.map((fault) => `faults=${fault}`),
    ])
      await assert.rejects(replay(`#${field}`), new RegExp(`invalid "${field.split("=")[0]}" field`));
  });
}

/** Loads a link afresh, and agrees to run its program. */
async function open(page: Page, fragment: string): Promise<void> {
  await page.goto("about:blank");
  await page.goto(fragment);
  if (fragment.includes("code=")) await click(page, "Run the linked program");
}

async function readOutcome(page: Page): Promise<Outcome> {
  return {
    traceHash: await page.getByTestId("trace").innerText(),
    output: (await page.getByRole("log").locator("p").allTextContents()).join("\n"),
    statuses: await page.locator(".node span").allTextContents(),
  };
}

async function checkReproduction(context: TestContext, page: Page, { replay }: Playground): Promise<void> {
  async function compare(fragment: string): Promise<Outcome> {
    const expected = await replay(fragment);
    await open(page, `${fragment}&trace=${expected.traceHash}`);
    await waitForNotice(page, "the link's");
    assert.deepEqual(await readOutcome(page), expected);
    await waitForNotice(page, "Reproduced exactly");
    return expected;
  }

  await context.test("every scenario and fault has the same trace and output as in Node.js", async () => {
    for (const scenario of Object.keys(OUTCOMES)) await compare(`#scenario=${scenario}&at=45000`);
    const { traceHash } = await compare(EVERY_FAULT);
    await open(page, `${EVERY_FAULT}&seed=2&trace=${traceHash}`);
    await waitForNotice(page, "This run differs");
  });

  await context.test("so has a program that uses time, randomness and more of the API", async () => {
    const program = `const engine = cluster.engine("n1");
      await sleep(100 * Math.random());
      const view = await engine.view({ prefix: "ü/" });
      await engine.put("ü/a", new Date().toISOString());
      await engine.put("large", "x".repeat(200_000));
      log(await engine.get("ü/a"), view.has("ü/a"), performance.now());
      const users = engine.collection("users/", { schema: { "~standard": { version: 1, validate: (value) => ({ value }) } } });
      await users.put("ann", { age: 1 });
      await users.update("ann", ({ age }) => ({ age: age + 1 }));
      log(await engine.rateLimiter("api", { max: 1, windowMs: 1000 }).consume("k".repeat(200)));
      await engine.semaphore("s", { permits: 2 }).withPermit(() => log("permit"));
      setTimeout(log);`;
    assert.match((await compare(withCode(program, 20_000))).output, /permit\n.*use await sleep/);
  });

  await context.test("a link reproduces faults that were clicked at different speeds", async () => {
    await open(page, "#scenario=cron");
    await click(page, "5");
    await page.getByLabel("Seed").fill("42");
    await page.keyboard.press("Enter");
    for (const name of [
      "Crash n1",
      "10×",
      "Cut n2–n3",
      "Pause n4",
      "0.3×",
      "Restart n1",
      "Wipe disk n5",
      "10×",
      "Resume n4",
      "Pause",
      "Reconnect n2–n3",
    ])
      await click(page, name);
    await waitForOutput(page, "reconnect n2 n3");
    await click(page, "Copy link");
    await waitForNotice(page, "Link copied");
    const seen = await readOutcome(page);
    const { hash } = new URL(await page.evaluate<string>("navigator.clipboard.readText()"));
    assert.match(hash, /seed=42&nodes=5&faults=(?:[^_]+_){6}\d+\.reconnect/);
    assert.deepEqual(await compare(hash), seen);
  });

  await context.test("seeking back and removing a fault replay the run", async () => {
    await compare("#at=9000&faults=1000.crash.n1");
    await page.getByRole("slider").fill("4000");
    await page.getByText((await replay("#at=4000&faults=1000.crash.n1")).traceHash).waitFor();
    await click(page, /^Remove crash n1/);
    await page.getByText((await replay("#at=4000")).traceHash).waitFor();
  });

  await context.test("the page reports quorum loss", async () => {
    await compare("#at=2000&faults=500.crash.n1_1000.cut.n2.n3");
    await page.getByText("No quorum").waitFor();
    await click(page, /^Remove crash n1/);
    await page.getByText((await replay("#at=2000&faults=1000.cut.n2.n3")).traceHash).waitFor();
    assert.equal(await page.getByText("No quorum").count(), 0);
  });
}

async function checkSandbox(context: TestContext, page: Page, { url, strayRequests }: Playground): Promise<void> {
  await context.test("code from a URL runs only after a click, each time the URL changes", async () => {
    await page.goto("about:blank");
    for (const word of ["first", "second"]) {
      await page.goto(withCode(`log("<img src=x>${word}")`));
      await waitForNotice(page, "contains its own program");
      for (const name of ["Rewind", "5", "10×"]) await click(page, name);
      assert.equal(await page.locator("iframe").count(), 0);
      await click(page, "Run the linked program");
      await waitForOutput(page, `<img src=x>${word}`);
    }
  });

  await context.test("a program has no origin, storage, threads or network", async () => {
    const program = `const url = "${url}leak";
      const listen = (source) => new Promise((resolve, reject) => Object.assign(source, { onopen: resolve, onerror: reject }));
      const attempts = [
        () => fetch(url, { mode: "no-cors" }),
        () => import(url),
        () => importScripts(url),
        () => new FontFace("f", "url(" + url + ")").load(),
        () => listen(new WebSocket(url.replace("http", "ws"))),
        () => listen(new EventSource(url)),
        () => new RTCPeerConnection(),
        () => new Worker(URL.createObjectURL(new Blob([]))),
        () => indexedDB.open("db"),
      ];
      const results = await Promise.allSettled(attempts.map(async (attempt) => attempt()));
      log("origin", origin, ...new Set(results.map(({ status }) => status)));`;
    async function probe(): Promise<string> {
      await open(page, withCode(program));
      await click(page, "Play");
      await waitForOutput(page, "origin");
      return (await readOutcome(page)).output;
    }
    assert.match(await probe(), /origin null rejected$/);
    assert.equal(strayRequests.length, 0);

    // A mutant without the policy shows that it is what blocks the requests.
    const body = (await (await fetch(`${url}app.js`)).text()).replace("Content-Security-Policy", "Ignored");
    await page.route("**/app.js", (route) => route.fulfill({ body, contentType: "text/javascript" }), { times: 1 });
    await probe();
    assert.notEqual(strayRequests.length, 0);
  });

  await context.test("forged and oversized messages stop the sandbox, and output is bounded", async () => {
    const tamper = (body: string): string => `const send = postMessage; self.postMessage = (json) => { ${body} };`;
    for (const program of [
      "postMessage({})",
      tamper("send(json.replace('follower', 'king'))"),
      tamper("send(json.padEnd(1e6))"),
      tamper("for (let i = 0; i < 1000; i++) send(json)"),
    ]) {
      await open(page, withCode(program, 5_000));
      await waitForNotice(page, "invalid message");
      assert.equal(await page.locator("iframe").count(), 0);
    }
    await open(page, withCode('for (let i = 1; i <= 5000; i++) log(i, "x".repeat(1000))'));
    await waitForOutput(page, "5000 x");
    assert.deepEqual(
      (await page.locator("samp").allTextContents()).map(({ length }) => length),
      Array(200).fill(500),
    );
  });

  await context.test("a program that never yields is terminated, and can be fixed from the keyboard", async () => {
    await open(page, withCode("await sleep(1500); for (;;);"));
    await page.getByRole("timer").getByText("1.0 s").waitFor();
    const devTools = await page.context().browser()!.newBrowserCDPSession();
    const countWorkers = async (): Promise<number> =>
      (await devTools.send("Target.getTargets")).targetInfos.filter(({ type }) => type === "worker").length;
    assert.ok((await countWorkers()) > 0);
    await click(page, "Play");
    await waitForNotice(page, "did not yield");
    for (let polls = 0; (await countWorkers()) > 0; await page.waitForTimeout(100)) assert.ok(polls++ < 300);

    for (const [program, expected] of [
      ["log(", "SyntaxError"],
      ["cluster.crash('n9')", "takes 1 of n1, n2, n3"],
      ["log('sum', 1 + 2)", "sum 3"],
    ] as const) {
      await page.getByRole("textbox", { name: "Program" }).fill(program);
      await page.keyboard.press("ControlOrMeta+Enter");
      await waitForOutput(page, expected);
    }
    await page.keyboard.press("Tab");
    assert.equal(await page.evaluate("document.activeElement.tagName"), "SUMMARY");
  });
}

async function audit(page: Page, name: string): Promise<void> {
  await page.evaluate(axe.source);
  for (const [theme, width] of [
    ["dark", 1360],
    ["light", 360],
  ] as const) {
    await page.setViewportSize({ width, height: 900 });
    await page.evaluate(`document.documentElement.dataset.theme = "${theme}"`);
    if (SCREENSHOTS !== undefined)
      await page.screenshot({ path: path.join(SCREENSHOTS, `playground-${name}-${theme}.png`), fullPage: true });
    const { violations } = await page.evaluate<axe.AxeResults>("axe.run({ preload: false, iframes: false })");
    assert.deepEqual(
      violations.map(({ id, nodes }) => `${theme}: ${id}: ${nodes[0]?.html} ${nodes[0]?.failureSummary}`),
      [],
    );
    assert.equal(await page.evaluate("document.documentElement.scrollWidth"), width);
  }
}

test("the playground", { timeout: 600_000 }, async (context) => {
  const playground = await startPlayground(context);

  await context.test("type-checks against the shipped declarations", () => {
    const args = [repoPath("node_modules/typescript/bin/tsc"), "-p", repoPath("site/playground")];
    const { status, stdout } = spawnSync(process.execPath, args, { encoding: "utf8" });
    assert.equal(status, 0, stdout);
  });
  await checkSimulation(context, playground);

  await context.test("in Chromium", { skip }, async (inner) => {
    const browser = await launchBrowser();
    inner.after(() => browser.close());
    const page = await browser.newPage({ baseURL: playground.url, permissions: ["clipboard-read", "clipboard-write"] });
    const errors: Error[] = [];
    page.on("pageerror", (error) => errors.push(error));
    await checkReproduction(inner, page, playground);
    await checkSandbox(inner, page, playground);

    await inner.test("it draws messages and logs, passes axe in both themes, and fits a phone", async () => {
      await open(page, "#nodes=5&at=16000&faults=15000.pause.n2_15000.crash.n4");
      await page.getByRole("timer").getByText("16.0 s").waitFor();
      await audit(page, "faults");
      await open(page, "#scenario=queue&at=300");
      for (const selector of [".picture .message.entries", ".member .committed", ".member .entry:not(.committed)"])
        await page.locator(selector).first().waitFor();
      await page.goto(withCode("log(1)"));
      await page.getByText("What a program can use").click();
      await audit(page, "consent");
      await page.goto("#nodes=4");
      await waitForNotice(page, 'invalid "nodes" field');
    });
    assert.deepEqual(errors, []);
  });
});
