/** Runs real PostgreSQL servers, their standbys and PgBouncer. It needs the peer "postgres" of scripts/install-peers.sh. */
import { execFile, spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { chmodSync, chownSync, existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { rm } from "node:fs/promises";
import path from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import pg from "pg";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { ROOT } from "./paths.ts";

/** Only the test runner sets the variables of the peers, so the benchmarks and `npm run chaos` read them from the file. */
export function findPeer(variable: string, peer = "postgres"): string | undefined {
  const file = path.join(ROOT, ".peers", peer, "env");
  return (
    process.env[variable] ??
    (existsSync(file) ? new RegExp(`^${variable}=(.*)$`, "m").exec(readFileSync(file, "utf8"))?.[1] : undefined)
  );
}

const [POSTGRES_BIN, PGBOUNCER] = [findPeer("POSTGRES_BIN"), findPeer("PGBOUNCER")];

/** The `skip` option of a test that needs this file. */
export const WITHOUT_POSTGRES: string | false =
  POSTGRES_BIN === undefined || PGBOUNCER === undefined ? "run scripts/install-peers.sh postgres" : false;

/** The password of every role. */
export const POSTGRES_PASSWORD = "secret-of-the-database";

const WAIT_TIMEOUT_MS = 60_000;

/** Neither program runs as root. */
const USER = process.getuid?.() === 0 ? { uid: 65_534, gid: 65_534 } : {};

export function postgresUrl(
  port: number,
  { user = "test", database = "postgres" }: { readonly user?: string; readonly database?: string } = {},
): string {
  return `postgres://${user}:${POSTGRES_PASSWORD}@127.0.0.1:${port}/${database}`;
}

/** A server process with a directory and a port, which it keeps across restarts. */
abstract class Daemon {
  /** Another user cannot enter the caller's temporary directory. */
  readonly directory: string = mkdtempSync("/tmp/d-engine-postgres-");
  readonly port: number;
  /** Connects as the superuser. */
  readonly url: string;
  #child: ChildProcess | undefined;
  #closed: Promise<unknown> | undefined;
  readonly #onExit = (): void => {
    this.#child?.kill("SIGQUIT");
    rmSync(this.directory, { recursive: true, force: true, maxRetries: 5 });
  };

  constructor(port: number) {
    this.port = port;
    this.url = postgresUrl(port);
    chmodSync(this.directory, 0o777);
    process.setMaxListeners(process.getMaxListeners() + 1).on("exit", this.#onExit);
  }

  get pid(): number | undefined {
    return this.#child?.pid;
  }

  /** Resolves once it accepts connections. */
  abstract start(): Promise<void>;

  /** Stops it like a crash: without a checkpoint, and without finishing any statement. */
  async kill(): Promise<void> {
    this.#child?.kill(this instanceof PgBouncer ? "SIGKILL" : "SIGQUIT");
    await this.#closed;
    this.#child = undefined;
  }

  async restart(): Promise<void> {
    await this.kill();
    await this.start();
  }

  async close(): Promise<void> {
    await this.kill();
    process.off("exit", this.#onExit);
    await rm(this.directory, { recursive: true, force: true });
  }

  /** Runs SQL as the superuser, on a new connection. */
  async query<Row extends object = Record<string, unknown>>(text: string, values?: unknown[]): Promise<Row[]> {
    const client = new pg.Client(this.url).on("error", () => {});
    await client.connect();
    try {
      return (await client.query<Row>(text, values)).rows;
    } finally {
      await client.end();
    }
  }

  protected async spawn(file: string, args: readonly string[], ready: RegExp): Promise<void> {
    const child = spawn(file, args, { ...USER, cwd: this.directory, stdio: ["ignore", "ignore", "pipe"] });
    this.#child = child;
    const closed = (this.#closed = once(child, "close"));
    let lines: string[] = [];
    await new Promise<void>((resolve, reject) => {
      createInterface(child.stderr).on("line", (line) => (ready.test(line) ? resolve() : (lines = [...lines.slice(-9), line])));
      closed.then(() => reject(new Error(`${file} exited during startup:\n${lines.join("\n")}`)), reject);
    });
  }
}

/** A data directory that this process's servers copy, because initdb takes seconds of CPU time. */
let initialized: Promise<string> | undefined;

async function initialize(): Promise<string> {
  const cwd = mkdtempSync("/tmp/d-engine-postgres-");
  process.on("exit", () => rmSync(cwd, { recursive: true, force: true, maxRetries: 5 }));
  chmodSync(cwd, 0o777);
  writeFileSync(path.join(cwd, "password"), POSTGRES_PASSWORD, { mode: 0o644 });
  const args = ["-D", "data", "--no-sync", "-U", "test", "-A", "scram-sha-256", "--pwfile=password", "--locale=C", "-E", "UTF8"];
  await promisify(execFile)(path.join(POSTGRES_BIN!, "initdb"), args, { ...USER, cwd });
  return path.join(cwd, "data");
}

export class PostgresServer extends Daemon {
  readonly #settings: Readonly<Record<string, string>>;

  private constructor(port: number, settings: Readonly<Record<string, string>>) {
    super(port);
    this.#settings = { listen_addresses: "127.0.0.1", unix_socket_directories: "", lc_messages: "C", ...settings };
  }

  /** Starts a primary. By default it does not sync, which loses nothing when only its processes are killed. */
  static async start(settings: Readonly<Record<string, string>> = {}): Promise<PostgresServer> {
    const server = new PostgresServer((await freePorts(1))[0]!, { fsync: "off", wal_keep_size: "256MB", ...settings });
    await server.#create("cp", ["-a", await (initialized ??= initialize()), "data"]);
    return server;
  }

  /** Starts an asynchronous standby of this server. */
  async startStandby(): Promise<PostgresServer> {
    const standby = new PostgresServer((await freePorts(1))[0]!, this.#settings);
    await standby.#createCopy(this, "--write-recovery-conf");
    return standby;
  }

  /** Starts a copy of this server's files as a primary, on the same timeline, like a provider's branch. */
  async startBranch(): Promise<PostgresServer> {
    const branch = new PostgresServer((await freePorts(1))[0]!, this.#settings);
    await branch.#createCopy(this);
    return branch;
  }

  /** Restarts it so that it accepts only TLS. */
  async requireTls({ cert, key }: { readonly cert: unknown; readonly key: unknown }): Promise<void> {
    const files = { "server.crt": cert, "server.key": key, "pg_hba.conf": "hostssl all all all scram-sha-256" };
    for (const [name, text] of Object.entries(files)) {
      const file = path.join(this.directory, "data", name);
      writeFileSync(file, String(text), { mode: 0o600 });
      if (USER.uid !== undefined) chownSync(file, USER.uid, USER.gid);
    }
    await this.query("ALTER SYSTEM SET ssl = on");
    await this.restart();
  }

  start(): Promise<void> {
    const settings = Object.entries({ ...this.#settings, port: this.port }).map(([name, value]) => `--${name}=${value}`);
    return this.spawn(
      path.join(POSTGRES_BIN!, "postgres"),
      ["-D", "data", ...settings],
      /ready to accept (read-only )?connections/,
    );
  }

  /** Waits until this standby has replayed what the primary has written so far. */
  async catchUp(primary: PostgresServer): Promise<void> {
    const [{ lsn } = {}] = await primary.query("SELECT pg_current_wal_lsn() AS lsn");
    await this.#waitUntil(`pg_last_wal_replay_lsn() >= '${String(lsn)}'`);
  }

  /** Disconnects this standby from its primary, so that a promotion forgets all later writes. */
  async stopReplication(): Promise<void> {
    await this.query("ALTER SYSTEM SET primary_conninfo = ''");
    await this.query("SELECT pg_reload_conf()");
    await this.#waitUntil("NOT EXISTS (SELECT FROM pg_stat_wal_receiver)");
  }

  /** Makes this standby a primary. The old one keeps accepting writes unless it is killed. */
  async promote(): Promise<void> {
    // A call that waits holds a snapshot, so the replay of a vacuum can cancel it with a recovery conflict.
    await this.query("SELECT pg_promote(wait => false)");
    await this.#waitUntil("NOT pg_is_in_recovery()");
  }

  /** Polls from the client. A statement that waits on a standby holds a snapshot, which can block the replay. */
  async #waitUntil(condition: string): Promise<void> {
    const deadlineMs = performance.now() + WAIT_TIMEOUT_MS;
    while ((await this.query(`SELECT WHERE ${condition}`)).length === 0) {
      if (performance.now() > deadlineMs) throw new Error(`the standby did not reach "${condition}" in ${WAIT_TIMEOUT_MS} ms`);
      await sleep(20);
    }
  }

  #createCopy({ url }: PostgresServer, ...flags: string[]): Promise<void> {
    const args = ["-D", "data", "-d", url, "--no-sync", "--checkpoint=fast", "--no-manifest", ...flags];
    return this.#create(path.join(POSTGRES_BIN!, "pg_basebackup"), args);
  }

  async #create(program: string, args: readonly string[]): Promise<void> {
    try {
      await promisify(execFile)(program, args, { ...USER, cwd: this.directory });
      await this.start();
    } catch (error) {
      await this.close();
      throw error;
    }
  }
}

/** PgBouncer in transaction mode. It has few server connections and rotates them, so that session state would show. */
export class PgBouncer extends Daemon {
  static async start(server: { readonly port: number }): Promise<PgBouncer> {
    const bouncer = new PgBouncer((await freePorts(1))[0]!);
    writeFileSync(path.join(bouncer.directory, "users"), `"test" "${POSTGRES_PASSWORD}"\n`, { mode: 0o644 });
    await bouncer.switchTo(server);
    return bouncer;
  }

  start(): Promise<void> {
    return this.spawn(PGBOUNCER!, ["pgbouncer.ini"], /process up/);
  }

  /** Restarts it in front of another server, as after a failover. */
  async switchTo(server: { readonly port: number }): Promise<void> {
    const settings = `[databases]
* = host=127.0.0.1 port=${server.port}
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = ${this.port}
unix_socket_dir =
auth_type = scram-sha-256
auth_file = users
pool_mode = transaction
default_pool_size = 8
server_round_robin = 1
server_login_retry = 1
`;
    writeFileSync(path.join(this.directory, "pgbouncer.ini"), settings, { mode: 0o644 });
    await this.restart();
  }
}
