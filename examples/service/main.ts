/**
 * Starts three replicas of a ticket shop (replica.ts) as processes, then acts as both their
 * operator, through a remote client, and their customers. One replica is killed during the sale.
 *
 *   npm run build && node build/examples/service/main.js
 */
import { fork, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer, type AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { connect } from "d-engine/client";
import { createShop, type Shop } from "./shop.ts";

const NAMES = ["n1", "n2", "n3"];
const WAIT_MS = 60_000;

async function freeAddresses(): Promise<Record<string, string>> {
  const listeners = NAMES.map(() => createServer().listen(0, "127.0.0.1"));
  await Promise.all(listeners.map((listener) => once(listener, "listening")));
  const ports = listeners.map((listener) => (listener.address() as AddressInfo).port);
  await Promise.all(listeners.map((listener) => once(listener.close(), "close")));
  return Object.fromEntries(NAMES.map((name, index) => [name, `127.0.0.1:${ports[index]}`]));
}

async function waitFor(condition: () => boolean | Promise<boolean>): Promise<void> {
  const signal = AbortSignal.timeout(WAIT_MS);
  while (!(await condition())) await sleep(50, undefined, { signal });
}

/**
 * Requests a ticket, retrying while the sale is not open (403) or the replica is unavailable (503).
 */
async function buy(url: string, user: string): Promise<string> {
  let text = "";
  await waitFor(async () => {
    const response = await fetch(`${url}/tickets/opera/${user}`, { method: "POST" });
    text = await response.text();
    return response.status !== 403 && response.status !== 503;
  });
  return text;
}

async function runSale({ client, shows }: Shop, processes: ReadonlyMap<string, ChildProcess>): Promise<void> {
  const replicas = await client.namespace("replicas/").view({ all: true });
  const urlOf = (index: number): string => [...replicas][index % replicas.size]!.text();
  const deskUrl = async (): Promise<string | undefined> => (await client.election("elections/desk").leader())?.text();
  await waitFor(async () => replicas.size === 3 && (await deskUrl()) !== undefined);
  console.log("before the flag is set:", await (await fetch(`${urlOf(0)}/tickets/opera/ann`, { method: "POST" })).text());

  await shows.create("opera", { seats: 3 });
  await shows.update("opera", (show) => ({ seats: (show?.seats ?? 0) + 2 }));
  await client.distribution("posters").add("opera");
  await client.put("flags/sale", "open");
  for (let index = 0; index < 4; index++) console.log("ann requests a ticket:", await buy(urlOf(index), "ann"));

  const desk = await deskUrl();
  const victim = [...replicas].find((replica) => replica.text() === desk)!.key;
  processes.get(victim)!.kill("SIGKILL");
  await waitFor(async () => !replicas.has(victim) && ![desk, undefined].includes(await deskUrl()));
  console.log(`the front desk was killed, and one of ${replicas.size} replicas has taken over`);

  const responses = await Promise.all(Array.from({ length: 10 }, (_, index) => buy(urlOf(index), `guest${index}`)));
  console.log(`${responses.filter((response) => response === "sold").length} of 10 guests got the last 4 seats`);
  const report = await client.view("report");
  await waitFor(() => report.get("report")?.text().endsWith(" 5 delivered") === true);
  console.log("report:", report.get("report")?.text());
  await waitFor(async () => (await client.get("posters/opera"))?.text() === "sold out");
  console.log("the poster says that the opera is sold out");
  console.log(/^etcd_server_has_leader .*/m.exec(await (await fetch(`${urlOf(0)}/metrics`)).text())?.[0]);
}

const directory = mkdtempSync(path.join(tmpdir(), "d-engine-service-"));
const members = JSON.stringify(await freeAddresses());
const start = (name: string): ChildProcess =>
  fork(new URL("replica.js", import.meta.url), [name, path.join(directory, name), members], {
    stdio: ["ignore", "pipe", "inherit", "ipc"],
  });
const processes = new Map(NAMES.map((name) => [name, start(name)]));
const exits = [...processes.values()].map((child) => once(child, "exit"));
try {
  // Each replica prints its client address.
  const printed = [...processes.values()].map((child) => once(child.stdout!, "data", { signal: AbortSignal.timeout(WAIT_MS) }));
  const endpoints = (await Promise.all(printed)).map((line) => String(line).trim());
  const cluster = await connect({ endpoints, timeoutMs: WAIT_MS });
  try {
    await runSale(createShop(cluster), processes);
  } finally {
    await cluster.close();
  }
} finally {
  for (const child of processes.values()) child.kill();
  await Promise.all(exits);
  rmSync(directory, { recursive: true });
}
