/** Measures what open dashboards cost the cluster, and how fast the tree opens, in real browsers. */
import { setTimeout as sleep } from "node:timers/promises";
import type { Engine } from "d-engine";
import { serve } from "d-engine/server";
import type { Page } from "playwright-core";
import { launchBrowser, WITHOUT_BROWSER } from "../test/support/browser.ts";
import { openStore } from "./inspection.ts";
import type { BenchContext } from "./interruptions.ts";
import { median, summarize } from "./report.ts";

/** One per browser. All of them poll, and the live feed is the most expensive screen. */
const SCREENS = ["cluster", "changes", "locks"];
const VALUE = "v".repeat(100);
/** Two polls of each page. */
const SLICE_MS = 4_200;

async function measurePuts(engine: Engine): Promise<number> {
  const end = performance.now() + SLICE_MS;
  let puts = 0;
  const write = async (): Promise<void> => {
    while (performance.now() < end) await engine.put(`written/${puts++ % 1_000}`, VALUE);
  };
  await Promise.all(Array.from({ length: 100 }, write));
  return (1_000 * puts) / SLICE_MS;
}

/** Returns the milliseconds from a click on a directory until its last entry is in the tree, and until that has a size. */
function openDirectory(page: Page, name: string): Promise<[number, number]> {
  return page.evaluate(`(async () => {
    const until = (condition) => new Promise((resolve) => {
      const observer = new MutationObserver(() => condition() && resolve(observer.disconnect()));
      condition() ? resolve() : observer.observe(document.body, { subtree: true, childList: true, characterData: true });
    });
    const row = (title) => document.querySelector('[title="' + title + '"]');
    await until(() => row("${name}")?.textContent.endsWith("B") && row("s9/") === null);
    const start = performance.now();
    row("${name}").click();
    await until(() => row("s9/"));
    const listedMs = performance.now() - start;
    await until(() => row("s9/").textContent.endsWith("B"));
    row("${name}").firstChild.click();
    return [listedMs, performance.now() - start];
  })()`);
}

export async function measureDashboard({ directoryPrefix, quick, print, goals }: BenchContext): Promise<void> {
  if (WITHOUT_BROWSER !== false) return print(`\nSkipping the dashboard: ${WITHOUT_BROWSER}`);
  print("\nThe dashboard of one durable node, with the browsers on the same machine");
  const engines = [await openStore(directoryPrefix, 1_000), await openStore(directoryPrefix, 1_000_000)] as const;
  const servers = await Promise.all(engines.map((engine) => serve(engine, { listen: "127.0.0.1:0", serverThreads: 1 })));
  const browsers = await Promise.all(SCREENS.map(() => launchBrowser()));
  const pages = await Promise.all(browsers.map((browser) => browser.newPage()));

  for (const [at, { addresses }] of servers.entries()) await pages[at]!.goto(`http://${addresses[0]}/#/keys`);
  const rounds: [number, number][][] = [];
  for (let at = 0; at < 10; at++)
    rounds.push([await openDirectory(pages[0]!, `d${at}/`), await openDirectory(pages[1]!, `d${at}/`)]);
  for (const [step, what] of ["its entries appear", "their sizes appear"].entries()) {
    const [smallMs, largeMs] = [0, 1].map((store) => median(rounds.map((round) => round[store]![step]!))) as [number, number];
    print(
      `  opening a directory until ${what}: ${largeMs.toFixed(0)} ms with 1,000,000 keys, ${smallMs.toFixed(0)} ms with 1,000`,
    );
    goals.push(
      summarize(`opening a directory until ${what}`, [largeMs / smallMs], {
        unit: "x 1,000 keys",
        required: 2,
        comparison: "atMost",
      }),
    );
  }
  await servers[1]!.close({ graceMs: 0 });
  await engines[1].close();

  const [engine] = engines;
  for (let at = 0; at < 10; at++) await engine.lock(`locks/${at}`);
  await Promise.all(pages.map((page, at) => page.goto(`http://${servers[0]!.addresses[0]}/#/${SCREENS[at]}`)));
  // A page that believes it is hidden sends nothing. Switching that way keeps page loads out of the measurement.
  const measure = async (state: "closed" | "open" | "unpainted"): Promise<number> => {
    const script =
      `Object.defineProperty(document, "hidden", { value: ${state === "closed"}, configurable: true }); ` +
      `document.body.hidden = ${state === "unpainted"}`;
    await Promise.all(pages.map((page) => page.evaluate(script)));
    await sleep(300);
    return await measurePuts(engine);
  };
  const rates = { closed: [] as number[], open: [] as number[], unpainted: [] as number[] };
  const order = ["open", "closed", "unpainted"] as const;
  for (const warmUp of order) await measure(warmUp);
  for (let round = 0; round < (quick ? 4 : 12); round++)
    for (const state of round % 2 === 0 ? order : order.toReversed()) rates[state].push(await measure(state));
  for (const state of ["open", "unpainted"] as const) {
    print(
      `  100 writers: ${median(rates[state]).toFixed(0)} puts/s with three ${state} pages, ` +
        `${median(rates.closed).toFixed(0)} without`,
    );
    const ratios = rates[state].map((rate, round) => rate / rates.closed[round]!);
    goals.push(
      summarize(`put throughput with three ${state} pages`, ratios, { unit: "x without", required: 0.95, comparison: "atLeast" }),
    );
  }
  await Promise.all(browsers.map((browser) => browser.close()));
  await servers[0]!.close({ graceMs: 0 });
  await engine.close();
}
