/** Renders docs/performance.md. Every figure in it comes from the recording. */
import { ZONE_DELAYS } from "../replicas/delays.ts";
import { median, type Series } from "../report.ts";
import type { Recording } from "./recording.ts";
import { formatRatio, renderSpeedChart, type Bar } from "./speed-chart.ts";

export interface Page {
  readonly markdown: string;
  /** Keyed by file name, without the extension. */
  readonly charts: ReadonlyMap<string, () => string>;
}

/** The label, the start of the workload's name, and the unit. Every unit but "/s" is a cost. */
type Workload = readonly [label: string, name: string, unit: string];
/** Maps the page's name of each side to the recording's. */
type Sides = Readonly<Record<string, string>>;

const figure = (value: number): string => Number(value.toPrecision(3)).toLocaleString("en-US", { maximumFractionDigits: 3 });
const withUnit = (value: number, unit: string): string => `${figure(value)}${unit === "/s" ? "" : " "}${unit}`;
const table = (header: readonly string[], rows: readonly (readonly string[])[]): string =>
  [header, header.map(() => "---"), ...rows].map((cells) => `| ${cells.join(" | ")} |`).join("\n");

/** Throws if the recording lacks a measurement. */
export class Figures {
  readonly charts: Map<string, () => string> = new Map();
  readonly #series: Series;

  constructor({ parts }: Recording) {
    this.#series = Object.assign({}, ...Object.values(parts)) as Series;
  }

  median(workload: string, side: string): number {
    return median(this.#turns(workload, side));
  }

  /** Sides that took turns are compared turn by turn, which cancels changes in the machine's speed. */
  ratio(workload: string, side: string, other: string): number {
    const [ours, theirs] = [this.#turns(workload, side), this.#turns(workload, other)];
    return ours.length === theirs.length
      ? median(ours.map((value, turn) => value / theirs[turn]!))
      : median(ours) / median(theirs);
  }

  /** Returns a chart of the ratios, and a table of the medians. Only the first two of `ours` are charted. */
  compare(chart: string, description: string, workloads: readonly Workload[], ours: Sides, theirs: Sides): string {
    const charted = Object.entries(ours).slice(0, 2);
    const bars = workloads.flatMap(([label, name, unit]) =>
      charted.flatMap(([how, side]) =>
        Object.entries(theirs).map(([alternative, other]): Bar => {
          const ratio = unit === "/s" ? this.ratio(name, side, other) : this.ratio(name, other, side);
          return { label: charted.length > 1 ? `${label}, ${how}` : label, alternative: `vs. ${alternative}`, ratio };
        }),
      ),
    );
    this.charts.set(chart, () => renderSpeedChart(description, bars));
    return `![${description}](charts/${chart}.svg)\n\n${this.tabulate(workloads, { ...ours, ...theirs })}`;
  }

  tabulate(workloads: readonly Workload[], sides: Sides): string {
    const rows = workloads.map(([label, name, unit]) => [
      label,
      ...Object.values(sides).map((side) => withUnit(this.median(name, side), unit)),
    ]);
    return table(["", ...Object.keys(sides)], rows);
  }

  #turns(workload: string, side: string): readonly number[] {
    const name = workload in this.#series ? workload : Object.keys(this.#series).find((each) => each.startsWith(workload));
    const turns = this.#series[name ?? ""]?.[side] ?? [];
    if (turns.length === 0) throw new Error(`the recording has no results of "${workload}" for ${side}`);
    return turns;
  }
}

const EMBEDDED_AND_REMOTE = { embedded: "embedded", "connect()": "connect()" };
const OURS_AND_ETCD = [{ "d-engine": "this" }, { etcd: "etcd" }] as const;

function renderZones(figures: Figures): string {
  const callers = { "1,000 callers": "1,000 callers", "100 callers": "100 callers", "one caller": "1 caller" };
  const writes = Object.entries({ commands: "machine", increments: "keys" }).flatMap(([label, side]) =>
    Object.entries(callers).map(([who, count]): Workload => [`${label}, ${who}`, `zones, ${side}: writes, ${count}`, "/s"]),
  );
  const ours = { "on the leader": "ours", "on a follower": "follower" };
  const reads = Object.entries({ queries: "machine", gets: "keys" }).flatMap(([label, side]) =>
    [100, 1].map((count) => {
      const name = `zones, ${side}: linearizable reads, ${count} caller`;
      const limit = (1_000 * count) / ZONE_DELAYS.roundTripMs;
      const shares = [...Object.values(ours), "hashicorp"].map((each) => (figures.median(name, each) / limit).toFixed(2));
      return [`${label}, ${count === 1 ? "one caller" : `${count} callers`}`, ...shares];
    }),
  );
  return `### Across three zones

Both sides are delayed as in a cloud region, where a round trip between members takes ${ZONE_DELAYS.roundTripMs} ms and a sync ${ZONE_DELAYS.syncMs} ms. d-engine also serves
callers on a follower. hashicorp/raft does not, so its callers are always on the leader.

${figures.compare("zones", "Write throughput across three zones relative to hashicorp/raft", writes, ours, { "hashicorp/raft": "hashicorp" })}

A linearizable read needs one round trip, so the next table counts reads per round trip and caller, and 1 is the limit. hashicorp/raft can exceed it,
because \`VerifyLeader\` may skip part of the round trip. Its reads are therefore [not like for like](comparison.md#compared-with-hashicorpraft).

${table(["linearizable", ...Object.keys(ours), "hashicorp/raft"], reads)}`;
}

function renderLoopback(figures: Figures): string {
  const sides = [{ "d-engine": "ours" }, { "hashicorp/raft": "hashicorp" }] as const;
  const machine: readonly Workload[] = [
    ["commands, 1,000 callers", "machine: writes, 1,000 callers", "/s"],
    ["commands, 100 callers", "machine: writes, 100 callers", "/s"],
    ["commands, one caller", "machine: writes, 1 caller", "/s"],
    ["linearizable queries, 100 callers", "machine: linearizable reads, 100 callers", "/s"],
    ["linearizable queries, one caller", "machine: linearizable reads, 1 caller", "/s"],
    ["eventual queries, one caller", "machine: eventual reads, 1 caller", "/s"],
  ];
  const keys: readonly Workload[] = [
    ["increments, 1,000 callers", "keys: writes, 1,000 callers", "/s"],
    ["increments, 100 callers", "keys: writes, 100 callers", "/s"],
    ["increments, one caller", "keys: writes, 1 caller", "/s"],
    ["linearizable gets, 1,000 callers", "keys: linearizable reads, 1,000 callers", "/s"],
    ["linearizable gets, 100 callers", "keys: linearizable reads, 100 callers", "/s"],
    ["linearizable gets, one caller", "keys: linearizable reads, 1 caller", "/s"],
  ];
  return `### On loopback

Without those delays, and with the callers on the leader, the results show mostly CPU time and thread wakeups:

${figures.compare("machines", "Throughput of a state machine relative to hashicorp/raft", machine, ...sides)}

${figures.compare("keys", "Throughput of keys relative to hashicorp/raft", keys, ...sides)}

A single caller's writes and linearizable reads are slower here, because each crosses to the member's thread and back. That thread keeps the cluster running
while your event loop is blocked.`;
}

function renderRaftLibrary(figures: Figures): string {
  return `## Compared with hashicorp/raft

On both sides, three processes keep the balances of 10,000 accounts, and a write is synced on a majority before it is acknowledged.
hashicorp/raft keeps its log in raft-wal, and is tuned to batch up to 1,024 entries. Its linearizable reads call \`VerifyLeader\`, and its eventual
reads take a read lock on a map.

d-engine has its default settings, and is measured in two forms. With **commands** and **queries**, the balances are [a state machine](state-machines.md).
With **increments** and **gets**, each balance is a [key](keys.md), which also has a revision and a history.

${renderZones(figures)}

${renderLoopback(figures)}`;
}

function renderReplicas(figures: Figures): string {
  const application: readonly Workload[] = [
    ["median latency", "application, median latency", "ms"],
    ["CPU time per request", "application, CPU time per request", "ms"],
  ];
  const calls = (["session", "get", "put", "lock"] as const).map((kind): Workload => [kind, `follower's ${kind}, cloud`, "/s"]);
  const idle = (side: string): string => figure(figures.median("application, idle CPU time", side));
  return `## A web application

**A web application on two members responds about as fast as on Redis if its rate limit has a \`tolerance\`, and more slowly if not. It uses more CPU
time either way.** d-engine reads sessions from memory in your own process,
which saves a trip to Redis, but its writes wait for a sync.

Two members with Express serve 100 requests per second. Each request has a session and a rate limit, and every tenth adds a job.
Redis has its default settings, and CPU time counts all processes.
Without a [\`tolerance\`](rate-limiting.md#cost), every request is a replicated write.

${figures.compare("application", "An application relative to Redis", application, { "with tolerance": "tolerance", without: "defaults" }, { Redis: "Redis" })}

When idle, the application uses ${idle("defaults")} ms of CPU time per second on d-engine, against ${idle("Redis")} ms on Redis.

The next table imitates a cloud, with network round trips of 1 ms and syncs of 2 ms. One caller makes one call at a time, on a follower in a cluster of three.
Redis has \`everysec\`, so it waits for no disk:

${figures.tabulate(calls, { "d-engine": "d-engine", Redis: "Redis" })}`;
}

function renderLibraries(figures: Figures): string {
  const jobs: readonly Workload[] = [
    ["adds, 100 callers", "bullmq: add", "/s"],
    ["jobs, concurrency 100", "bullmq: jobs, concurrency 100", "/s"],
    ["jobs, concurrency 1", "bullmq: jobs, concurrency 1", "/s"],
  ];
  const backends = { "one process": "one replica", "a pair's follower": "two replicas, follower" };
  const cache: readonly Workload[] = [
    ["gets, 100 callers", "cache: get, 100 callers", "/s"],
    ["sets, 100 callers", "cache: set, 100 callers", "/s"],
    ["95% gets, one caller", "cache: 95% gets, one caller", "/s"],
  ];
  return `## BullMQ and Keyv

The same program runs on each backend. Only Redis, with \`everysec\`, acknowledges before it syncs.

${figures.tabulate(jobs, { ...backends, Redis: "Redis", PostgreSQL: "PostgreSQL" })}

${figures.tabulate(cache, { "one process": "d-engine", Redis: "Redis" })}`;
}

function renderLocks(figures: Figures): string {
  const waits = ["embedded", "connect()", "redis-semaphore", "redlock", "Postgres"].map((side) => [
    side === "Postgres" ? "Postgres advisory locks, which are not durable" : side,
    ...["p50Us", "p99Us", "maxUs"].map((field) => withUnit(figures.median(`lock waits, ${side}`, field) / 1_000, "ms")),
    withUnit(figures.median(`lock waits, ${side}`, "perSecond"), "/s"),
  ]);
  const workloads: readonly Workload[] = [
    ["100 callers", "100 callers with a lock each", "/s"],
    ["one caller", "one caller with a lock", "/s"],
  ];
  return `## Locks

Each caller repeatedly acquires and releases a lock of its own, with \`withLock\` on one member or with redis-semaphore. A replicated lock is slower,
like any [write to three members](#keys).

${figures.compare("locks", "Lock throughput relative to Redis", workloads, EMBEDDED_AND_REMOTE, { "Redis, always": "always", "Redis, everysec": "everysec" })}

A function that uses its \`signal\` gets ${formatRatio(figures.ratio("locks with a signal", "signal", "without"))} of that throughput.
With [auth](security.md#enabling-auth) enabled, locks are slower than shown, because each one also grants and revokes a lease.

When 100 callers want the same lock, and each holds it for a millisecond, d-engine serves them in order. The Redis libraries poll, so most
callers are quick, but some starve for most or all of the ten-second run. Here they use \`always\`, and are set to retry forever:

${table(["from request to release", "p50", "p99", "longest", "throughput"], waits)}`;
}

function renderQueues(figures: Figures): string {
  const workloads: readonly Workload[] = [
    ["jobs, concurrency 100", "jobs processed, concurrency 100", "/s"],
    ["jobs, 32 workers × 4", "jobs processed, 32 workers", "/s"],
    ["jobs, concurrency 1", "jobs processed, concurrency 1", "/s"],
    ["adds, 100 callers", "jobs added", "/s"],
    ["hits, 100 callers", "rate-limit hits", "/s"],
  ];
  const ours = { ...EMBEDDED_AND_REMOTE, "connect(), three members": "connect(), three nodes" };
  const groups = (side: string): string => figure(figures.median("job groups", side));
  return `## Queues and rate limits

One member is compared with BullMQ and rate-limiter-flexible. Payloads are 200 bytes, handlers are empty, and both keep the last 1,000 completed jobs.
In the rows named "jobs", workers process a backlog that was added beforehand. A "hit" is one call to a rate limiter.
The hits are spread over 10,000 keys, and none is denied.

${figures.compare("queues", "Throughput of queues and rate limits relative to Redis", workloads, ours, { "Redis, always": "Redis", "Redis, everysec": "Redis, everysec" })}

With 10,000 [groups](queues.md#groups) that each run one job at a time, an embedded member processes ${groups("serial")} jobs per second, against
${groups("none")} without groups, and ${groups("groupmq")} for groupmq on Redis with \`always\`.`;
}

function renderWebWorkloads(figures: Figures): string {
  const workloads: readonly Workload[] = [
    ["requests with a session, 99 at a time", "sessions, 99 at a time", "/s"],
    ["requests with a session, one at a time", "sessions, 1 at a time", "/s"],
    ["messages delivered", "messages delivered per second", "/s"],
    ["p50 latency of a message", "p50 latency at 1,000 messages", "µs"],
    ["Socket.IO broadcasts", "Socket.IO broadcasts", "/s"],
  ];
  return `## Sessions and channels

Three embedded members are compared with three processes that use connect-redis, ioredis and \`@socket.io/redis-adapter\`, on a Redis without persistence.
Sessions and messages are 200 bytes, and the Express requests leave their sessions unchanged. A message counts once for each of its three
subscribers, and Socket.IO has one client per process.

${figures.compare("sessions", "Speed of sessions and channels relative to Redis", workloads, { "d-engine": "d-engine" }, { Redis: "Redis" })}`;
}

function renderKeys(figures: Figures): string {
  const loads = {
    "put, one caller": "write, 1 client",
    "put, 100 callers": "write, 100 clients",
    "put, 1,000 callers": "write, 1,000 clients",
    "linearizable get, 100 callers": "linearizable read, 100 clients",
    "lease get, 100 callers": "lease read, 100 clients",
    "eventual get, one caller": "eventual read, 1 client",
  };
  const rows = Object.entries(loads).map(([label, load]) => [
    label,
    ...["One node", "Three nodes"].flatMap((size) => [
      withUnit(figures.median(`${size}, durable: ${load}`, "perSecond"), "/s"),
      withUnit(figures.median(`${size}, durable: ${load}`, "p50Us"), "µs"),
    ]),
  ]);
  const [puts, keys, disaster] = [
    (side: string) => formatRatio(figures.ratio("one at a time", side, "SET")),
    (side: string) => figures.median("a million keys", side),
    (side: string) => figure(figures.median("disaster", side) / 1_000),
  ];
  return `## Keys

The callers run in the leader's process, with values of 256 bytes. [Concepts](concepts.md) explains the kinds of read.

${table(["", "one member", "p50", "three members", "p50"], rows)}

On one member, a single caller's puts have ${puts("embedded puts")} of the throughput of \`SET\` on Redis with \`always\`, and ${puts("connect() puts")} through \`connect()\`.

A million such keys take ${figure(keys("residentMb"))} MB of memory in an embedded member, and ${figure(keys("openMs") / 1_000)} s to open. After a minute of 50,000 overwrites per second, their history raises that to
${figure(figures.median("a million keys, overwritten", "residentMb"))} MB. See [capacity planning](capacity.md).

When three members with those keys lost all their disks at 10,000 writes per second, the [continuous backup](backups.md) lacked the last ${disaster("lostMs")} s,
and took ${disaster("restoreMs")} s to restore. While writers saturated the CPUs, it fell up to ${disaster("saturatedMs")} s behind. The bucket was in memory on the same machine,
so a real one adds the time for uploads and downloads.`;
}

function renderFailover(figures: Figures): string {
  const workloads: readonly Workload[] = [
    ["the leader of three", "failover after kill -9", "ms"],
    ["the leader of two", "failover of a pair's leader", "ms"],
    ["the follower of two", "failover of a pair's follower", "ms"],
  ];
  return `## Failover

The table shows the time from \`kill -9\` to the next acknowledged write, with default settings. [A pair](discovery.md) uses a bucket that takes
30 ms per request. etcd cannot fail over with two members, so its figure is always for the leader of three, measured again beside the pairs.

${figures.tabulate(workloads, { ...OURS_AND_ETCD[0], ...OURS_AND_ETCD[1] })}

A killed process refuses connections, so its peers need no timeout. One that hangs, or whose machine is gone, takes one or two election timeouts
(of one second each) to detect, as with etcd.`;
}

function renderTakeover(figures: Figures): string {
  const rows = [
    ["an exit or uncaught exception", "an exit of a pair's leader", "exit"],
    ["a restart in a new container, from `open`", "one of a pair has opened", "restart"],
    ["`kill -9`", "kill -9 of a pair's leader, default", "kill"],
    ["`kill -9`, with `leaseTtlMs: 4_000`", "kill -9 of a pair's leader, TTL"],
  ].map(([label, ours, theirs]) => {
    const seconds = (name: string, side: string): string => withUnit(figures.median(`takeover after ${name}`, side) / 1_000, "s");
    const peers = ["redlock", "BullMQ"].map((side) =>
      theirs === undefined ? "" : seconds(`the ${theirs} of a Redis client`, side),
    );
    return [label!, ...["lock", "singleton", "job"].map((side) => seconds(ours!, side)), ...peers];
  });
  return `## Takeover

A process that crashes may hold locks, run jobs, or run a [singleton](leadership.md#singletons). The table shows how long that work
waits for another process after a pair's leader crashes. redlock is set to d-engine's default TTL of ten seconds, and BullMQ has its default settings.

${table(["after", "lock", "singleton", "job", "redlock", "BullMQ"], rows)}`;
}

function renderEtcd(figures: Figures): string {
  const serving: readonly Workload[] = [
    ["puts, three members, 1,000 in flight", "puts per second, three members, 10 by 100", "/s"],
    ["linearizable gets, 1,000 in flight", "linearizable gets per second, one member", "/s"],
    ["events to 1,000 watchers of a key", "events per second", "/s"],
    ["p50 of sequential puts", "one put at a time, one member", "µs"],
    ["p50 of sequential puts, three members", "one put at a time, three members", "µs"],
    ["CPU time per put at 100/s", "CPU us per put at 100 per second, warm", "µs"],
    ["CPU time for a Kubernetes workload", "CPU ms for a second run", "ms"],
    ["memory with a million keys", "resident MB, 1,000,000 keys", "MB"],
    ["64 KiB puts over links of 4 Mbit/s", "thin links", "/s"],
    ["a put on a member 150 ms away", "distant member", "round trips"],
  ];
  const starting: readonly Workload[] = [
    ["CPU time until the first response", "CPU ms from startup", "ms"],
    ["memory after 1,000 puts", "resident MB of a new server", "MB"],
    ["the first 1,000 sequential puts", "ms for the first 1,000 puts", "ms"],
    ["CPU time per put at 100/s, cold", "CPU us per put at 100 per second, on a new", "µs"],
    ["CPU time for Kubernetes, cold", "CPU ms of a new server for the Kubernetes", "ms"],
    ["saving a snapshot of a million keys", "ms for etcdctl snapshot save", "ms"],
    ["saving it right after a restore", "ms for that save directly", "ms"],
    ["restoring it and starting", "ms to restore that file", "ms"],
    ["a new member fetches 100 MB, 150 ms away", "fetching 100 MB", "ms"],
    ["first logins of 1,000 users at once", "logins of distinct users", "s"],
  ];
  const duringLogins = (side: string): string => figure(figures.median("writes during logins of distinct users", side));
  const addedMib = figure(figures.median("private memory 2 s after the first put", "MiB"));
  const addedMs = figure(figures.median("time until the first put", "ms"));
  return `## Compared with etcd

etcd and d-engine both run as [servers](server.md), with one member unless noted, and get the same gRPC requests. The Kubernetes workload replays recorded calls, in which 16 clients
create, list, update and delete 6,000 objects of 2 KiB under one watch.

${figures.compare("etcd-serving", "A warm server relative to etcd", serving, ...OURS_AND_ETCD)}

Embedded, an engine adds ${addedMib} MiB of private memory to a process, and ${addedMs} ms until its first put. etcd starts faster and smaller, has no JIT
compiler to warm up, and sends its database without encoding it:

${figures.compare("etcd-starting", "Startup, snapshots and logins relative to etcd", starting, ...OURS_AND_ETCD)}

Passwords are hashed at low priority. During those logins, another client's p99 write latency was ${duringLogins("this")} ms, against ${duringLogins("etcd")} ms on etcd.`;
}

export function renderPage(recording: Recording): Page {
  const { version, commit, date, machine, peers } = recording;
  const figures = new Figures(recording);
  const renderers = [
    renderRaftLibrary,
    renderKeys,
    renderFailover,
    renderLocks,
    renderTakeover,
    renderEtcd,
    renderReplicas,
    renderLibraries,
    renderQueues,
    renderWebWorkloads,
  ];
  const sections = renderers.map((render) => render(figures));
  const markdown = `# Performance

**With many concurrent callers, three embedded members in three zones commit more writes than hashicorp/raft, and a server commits more than etcd. For a single
caller, the latency is about the same as theirs, except on loopback, where that of hashicorp/raft is lower.** A write waits until a majority of the members has synced it to disk.
Concurrent writes share one log entry and one sync, so d-engine does better with many callers than with one.

If you are replacing Redis, start at [A web application](#a-web-application).

## How to read the results

In the charts, a bar to the right means that d-engine is that many times as fast, or as frugal. A bar to the left is a comparison that it loses.

* **Embedded** callers run in the member's process. Those that use **\`connect()\`** reach a server over loopback, as the callers of Redis do.
* With **\`appendfsync always\`**, Redis also syncs before it acknowledges. With **\`everysec\`**, a crash can lose its last second of writes.
* A **pair** is a cluster of two.
* All servers and clients share one small virtual machine, so three members compete for its cores. In comparisons, no connection is encrypted.
* Virtual machines of the same type can differ threefold in speed, so compare the columns of a table, and not its figures with your own. On a slow one,
  as here, CPU time counts for more, which lowers d-engine's ratios to hashicorp/raft.
* The products alternate in short runs, which can differ from their median by half. Tables have the medians, and charts the median ratio of adjacent runs,
  which can differ from the quotient of two columns. Key throughput, contended locks, backups, logins and slow links were measured once.

\`npm run bench -- page\` measured everything here on ${date}, with version ${version} as of commit \`${commit}\`. It ran on ${machine},
beside hashicorp/raft ${peers["hashicorp/raft"]}, etcd ${peers.etcd}, Redis ${peers.Redis} and BullMQ ${peers.BullMQ}.
\`d-engine check perf\` measures your own cluster.

${sections.join("\n\n")}

## One slow part

A slow disk or network can do more harm than a dead one, because nothing replaces it. Members with [discovery](discovery.md) therefore continue
without one that is too slow. A member whose calls would time out reports \`health().ready\` as false, so that your load balancer avoids it.

| what is slow | what happens |
| --- | --- |
| the leader's disk | After about a second, another member becomes the leader. |
| a follower's disk | Three members do not wait for it. The leader of a pair continues alone once one write has waited two seconds. |
| the network | If a round trip takes a second, one member of a pair continues alone. A member that far from its leader is not ready. |
| a reader of caches or sessions | It loses its lease for a while, so that writes do not wait for it. |
| an event loop | Only that application waits, if discovery and the backup are configured as URLs. |
| the backup's database or bucket | Two or more members do not wait for it after their first minute, and log \`the backup is lagging\`. A lone member stops waiting, and warns. |

When a pair continues with one member, the leader logs \`demoting unreachable voters\`, and \`d-engine doctor\` reports \`no failure is tolerated\`.
If that lasts, replace the slow machine.

The slow member votes again once it has kept up for five seconds. If it is slow again, it waits one minute, and the next time four. A member that
was completely silent votes again at once, unless it falls silent twice within ten seconds. Each such silence pauses a pair for one to two seconds.

A sweep delays each part by 10 ms to 30 s, steadily or for four seconds out of eight. After the first ten seconds, no call may fail on a member that
stays ready, and some member must be ready. A pair with an intermittent network may have none for up to three seconds. To see the slowest call of each
case, run \`npm test -- --tier simulation slow-parts --seeds 1-1 --verbose\`, or with real processes \`npm test -- --tier chaos slow-parts --depth 20 --verbose\`.
`;
  return { markdown, charts: figures.charts };
}
