/** Measures one shape of a large state in a process of its own, and prints the results as JSON. See size.ts. */
import assert from "node:assert/strict";
import { setImmediate as nextIteration, setTimeout as sleep } from "node:timers/promises";
import { defineMachine, Engine } from "d-engine";

type Account = { owner: string; balance: number; isOpen: boolean; currency?: string };
type Accounts = Map<string, Account> | Record<string, Account> | Account[];
type State = { accounts: Accounts; bank: { accounts: Accounts }; scratch?: string };

const [dataDir, shape, depth, size] = process.argv.slice(2) as [string, "map" | "object" | "array" | "history", string, string];
const entries = Number(size);
const LOOP_ENTRIES = Math.min(entries, 100_000);
const PATIENT = { timeoutMs: 600_000 };

const createAccounts = (): Accounts => (shape === "map" ? new Map() : shape === "array" ? [] : {});
const accountsOf = (state: object): Accounts => (depth === "top" ? (state as State) : (state as State).bank).accounts;

function find(accounts: Accounts, id: number): Account {
  return (Array.isArray(accounts) ? accounts[id] : accounts instanceof Map ? accounts.get(`a${id}`) : accounts[`a${id}`])!;
}

function all(accounts: Accounts): Iterable<Account> {
  return Array.isArray(accounts) ? accounts : accounts instanceof Map ? accounts.values() : Object.values(accounts);
}

function openAccounts(accounts: Accounts, from: number, to: number): void {
  for (let id = from; id < to; id++) {
    const account = { owner: `user-${id}`, balance: id, isOpen: true };
    if (Array.isArray(accounts)) accounts.push(account);
    else if (accounts instanceof Map) accounts.set(`a${id}`, account);
    else accounts[`a${id}`] = account;
  }
}

function sumOf(accounts: Accounts): number {
  let sum = 0;
  for (const { balance } of all(accounts)) sum += balance;
  return sum;
}

function define(name: string) {
  return defineMachine({
    name,
    initial: { accounts: createAccounts(), bank: { accounts: createAccounts() } } as State,
    commands: {
      open: (state, { from, to }: { from: number; to: number }) => openAccounts(accountsOf(state), from, to),
      deposit: (state, id: number) => ++find(accountsOf(state), id).balance,
      setScratch: (state, characters: number) => void (state.scratch = "x".repeat(characters)),
      sum: (state) => sumOf(accountsOf(state)),
    },
  });
}

const toMs = ({ user, system }: NodeJS.CpuUsage): number => (user + system) / 1_000;

/** A stall is the CPU time of the application's thread between two iterations of its event loop. */
async function measure(work: () => Promise<unknown>): Promise<{ cpuMs: number; stallMs: number; addedMiB: number }> {
  globalThis.gc!();
  await sleep(300);
  const [startMs, startBytes] = [toMs(process.cpuUsage()), process.memoryUsage.rss()];
  let [lastMs, stallMs, peakBytes] = [toMs(process.threadCpuUsage()), 0, startBytes];
  const sample = (): void => {
    const nowMs = toMs(process.threadCpuUsage());
    [lastMs, stallMs, peakBytes] = [nowMs, Math.max(stallMs, nowMs - lastMs), Math.max(peakBytes, process.memoryUsage.rss())];
  };
  const timer = setInterval(sample, 2);
  await work();
  clearInterval(timer);
  sample();
  return { cpuMs: toMs(process.cpuUsage()) - startMs, stallMs, addedMiB: (peakBytes - startBytes) / 2 ** 20 };
}

/** Returns the CPU time of each call, in microseconds. */
async function microsOf(calls: number, callers: number, call: (index: number) => Promise<unknown>): Promise<number> {
  const { cpuMs } = await measure(async () => {
    for (let at = 0; at < calls; at += callers) await Promise.all(Array.from({ length: callers }, (_, each) => call(at + each)));
  });
  return (1_000 * cpuMs) / calls;
}

await using engine = await Engine.open({ dataDir: shape === "history" ? "memory:" : dataDir, leaseTtlMs: 600_000, ...PATIENT });

async function fill(name: string, count: number): Promise<void> {
  await using machine = await engine.machine(define(name));
  for (let from = 0; from < count; from += 10_000) await machine.execute("open", { from, to: Math.min(count, from + 10_000) });
}

function nextVersion(name: string, migrate?: (state: State) => State) {
  return defineMachine({ ...define(name), version: 2, previous: define(name), migrate });
}

async function measureLargeState(): Promise<Record<string, number>> {
  await fill("large", entries);
  const spread = (index: number): number => (index * 7_919) % entries;
  let machine!: Awaited<ReturnType<typeof open>>;
  const open = () => engine.machine(define("large"));
  const opening = await measure(async () => (machine = await open()));
  await microsOf(20_000, 100, (index) => machine.execute("deposit", spread(index)));
  const commandUs = await microsOf(20_000, 100, (index) => machine.execute("deposit", spread(index)));
  const queryUs = await microsOf(20_000, 100, (index) => machine.query((state) => find(accountsOf(state), spread(index))));
  await machine.close();
  machine = await open();
  await machine.execute("deposit", 1);
  const closing = await measure(() => machine.close());
  // Changes that outweigh the state make the next snapshot a base, which close() starts.
  machine = await open();
  await Promise.all(Array.from({ length: 100 }, () => machine.execute("setScratch", entries)));
  await machine.execute("setScratch", 0);
  const snapshot = await measure(() => machine.close());
  return {
    commandUs,
    queryUs,
    openStallMs: opening.stallMs,
    openMs: opening.cpuMs,
    closeMs: closing.cpuMs,
    snapshotMs: snapshot.cpuMs,
    snapshotStallMs: snapshot.stallMs,
    snapshotMiB: snapshot.addedMiB,
  };
}

async function measureLoops(): Promise<Record<string, number>> {
  await fill("loops", LOOP_ENTRIES);
  await using old = await engine.machine(define("loops"));
  await old.execute("sum");
  const loopUs = (await microsOf(10, 1, () => old.execute("sum"))) / LOOP_ENTRIES;
  const migrate = (state: State): State => {
    for (const account of all(accountsOf(state))) account.currency = "EUR";
    return state;
  };
  await using next = await engine.machine(nextVersion("loops", migrate));
  const query = (): Promise<unknown> => next.query((state) => find(accountsOf(state), 1));
  const firstUpgradeQueryMs = (await microsOf(1, 1, query)) / 1_000;
  const upgradeQueryMs = (await microsOf(2_000, 1, query)) / 1_000;
  return { loopUs, firstUpgradeQueryMs, upgradeQueryMs };
}

/** The floors: V8 rehashes a growing collection in one step, and lists an object's values slowly. */
async function measurePlain(): Promise<Record<string, number>> {
  const small = createAccounts();
  openAccounts(small, 0, LOOP_ENTRIES);
  sumOf(small);
  const plainLoopUs = (await microsOf(10, 1, () => Promise.resolve(sumOf(small)))) / LOOP_ENTRIES;
  const large = createAccounts();
  const { stallMs } = await measure(async () => {
    for (let from = 0; from < entries; from += 1_000) await nextIteration(openAccounts(large, from, from + 1_000));
  });
  return { plainLoopUs, plainStallMs: stallMs };
}

/** The store's size does not depend on the time between commands, so this needs no disk. */
async function measureHistory(): Promise<Record<string, number>> {
  const { revision } = await engine.put("key", "first");
  await engine.put("key", "second");
  const counter = defineMachine({ name: "counter", initial: { count: 0 }, commands: { add: (state) => ++state.count } });
  await using machine = await engine.machine(counter);
  let maxBytes = 0;
  for (let count = 1; count <= entries; count++) {
    await machine.execute("add");
    if (count % 1_000 === 0) maxBytes = Math.max(maxBytes, (await engine.maintenance.status()).dataBytes);
  }
  assert.equal((await engine.get("key", { revision }))?.text(), "first");
  return { historyMiB: maxBytes / 2 ** 20 };
}

const figures: Record<string, number> = {};
for (const run of shape === "history" ? [measureHistory] : [measurePlain, measureLoops, measureLargeState])
  Object.assign(figures, await run());
console.log(JSON.stringify(figures));
