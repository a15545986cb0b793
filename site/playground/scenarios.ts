/** The prepared programs. Each picks its victim while it runs, so it works with any seed and cluster size. */

export interface Scenario {
  readonly id: string;
  readonly title: string;
  readonly summary: string;
  /** What to look at, in order. */
  readonly steps: readonly string[];
  readonly program: string;
}

export const SCENARIOS: readonly Scenario[] = [
  {
    id: "lock",
    title: "Fence a stale lock holder",
    summary: "The holder is partitioned away, and keeps writing.",
    steps: [
      "One node acquires the lock, and writes to an external database with its fencing token.",
      "At 5 s it is partitioned away. It loses the lock, but this program carelessly keeps writing.",
      "Another node acquires the lock with a higher token, so the database rejects the stale holder.",
    ],
    program: `// An external database that checks fencing tokens.
let highestToken = 0;
function write(token) {
  if (token < highestToken) return false;
  highestToken = token;
  return true;
}

let holder;
cluster.onStart(async ({ engine, log, sleep }) => {
  const { token, signal } = await engine.lock("locks/db", {
    leaseTtlMs: 10_000,
    timeoutMs: 600_000,
  });
  holder = engine.name;
  log("acquired the lock, token", token);
  signal.onabort = () => log("lost the lock");

  // A careful holder would stop when the signal aborts.
  while (write(token)) {
    log("wrote with token", token);
    await sleep(4_000);
  }
  log("fenced off: token", token, "<", highestToken);
});

await sleep(5_000);
if (holder) cluster.isolate(holder);
await sleep(20_000);
cluster.heal();
`,
  },
  {
    id: "cron",
    title: "Fail over a cron task",
    summary: "The leader crashes just before the task is due.",
    steps: [
      "Every node declares a task that is due every 10 seconds. Only one node runs it.",
      "At 17 s the leader crashes. Watch the votes, and the new term in the logs.",
      "Another node runs the second occurrence late. None is skipped, and none runs twice.",
    ],
    program: `const startedAt = Date.now();
cluster.onStart(({ engine, log }) => {
  const options = {
    leaseTtlMs: 7_000,
    onSkipped: ({ reason }) => log("skipped:", reason),
  };
  engine.schedule("tasks/report", "*/10 * * * * *", options, (run) => {
    const due = (run.scheduledAt - startedAt) / 1_000;
    const lateMs = Date.now() - run.scheduledAt;
    log("ran the report for second %d, %d ms late", due, lateMs);
  });
});

await sleep(17_000);
const leader = cluster.leader();
cluster.crash(leader);
await sleep(15_000);
cluster.restart(leader);
`,
  },
  {
    id: "queue",
    title: "Recover a dead worker's job",
    summary: "A queue worker dies halfway through a job.",
    steps: [
      "Six invoices are queued, and every node runs a worker.",
      "The worker that takes invoice 3 crashes. When its lease expires, another one takes over.",
      "The handler ran seven times, but the counter is 6: a job's writes commit exactly once.",
    ],
    program: `let hasCrashed = false;
cluster.onStart(async ({ engine, log, sleep }) => {
  const queue = engine.queue("invoices");
  // Every node adds the jobs. Their IDs deduplicate them.
  const ids = ["1", "2", "3", "4", "5", "6"];
  await queue.addBulk(ids.map((id) => ({ id, data: {} })));

  const onError = (error, { jobId }) =>
    log("invoice", jobId, "failed:", error.code);
  const options = { leaseTtlMs: 10_000, onError };
  queue.work(options, async ({ id }, { stage }) => {
    log("started invoice", id);
    stage({ success: [{ increment: "billed" }] });
    await sleep(1_500);
    if (id === "3" && !hasCrashed) {
      hasCrashed = true;
      cluster.crash(engine.name);
    }
    await sleep(1_500);
    log("finished invoice", id);
  });

  for (const id of ids)
    await queue.waitForResult(id, { timeoutMs: 600_000 });
  const billed = await engine.get("billed");
  log("all done, billed =", billed.text());
});
`,
  },
];
