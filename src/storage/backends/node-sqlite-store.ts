/**
 * A record store in a SQLite database, on `node:sqlite`. The database is in WAL mode with `synchronous = FULL`, so each batch is
 * one durable transaction, and other programs can read it while it is in use.
 */
// oxlint-disable-next-line no-restricted-imports -- SQLite writes these files itself, and not through a FileSystem
import { existsSync, statSync } from "node:fs";
import type { DatabaseSync, StatementSync } from "node:sqlite";
import { invalidArgument } from "../../errors.ts";
import { FileError, withOpenFile } from "../../host/files/file-system.ts";
import { createNodeFileSystem } from "../../host/files/node-file-system.ts";
import type { RecordBatch, RecordRange, RecordStore } from "../records/record-store.ts";
import { translateError, unlessFull } from "./node-sqlite-errors.ts";

/** The statements that change one record, and STATEMENT_RECORDS of them. */
interface Change {
  readonly one: StatementSync;
  readonly many: StatementSync;
}

type Row = { readonly key: Uint8Array; readonly value: Uint8Array };

const DATABASE_NAME = "records.sqlite";
/** A page of entries() ends after this many records, or once it has this many bytes. */
const PAGE_RECORDS_MAX = 1024;
const PAGE_BYTES_MAX = 1024 * 1024;
/** Records per statement in a large batch. A call into SQLite costs about as much as an insert. */
const STATEMENT_RECORDS = 64;
/** A large batch yields after this many changes, about a millisecond, so that the log's database need not wait for it. */
const BATCH_SLICE_RECORDS = 512;
/** How long a write waits for another program's lock, before the node stops. */
const BUSY_TIMEOUT_MS = 5000;
/** A write-ahead log that has grown beyond this is truncated after its next checkpoint. */
const JOURNAL_BYTES_MAX = 8 * 1024 * 1024;
/** Twice SQLite's default, which speeds up large batches more than it slows down small ones. */
const DATABASE_PAGE_BYTES = 8192;
/** Half of SQLite's default size. On a full disk, the pages that await a checkpoint use up the engine's reserve. */
const CHECKPOINT_PAGES = 256;
/** Pages that one transaction returns to the file system. The WAL usually has space for those that it moves. */
const VACUUM_STEP_PAGES = 256;
/** How long one batch may spend on that. Appends wait meanwhile. */
const VACUUM_MS_MAX = 100;
/** The engine asks for the size after every write, and measuring it takes two system calls. */
const SIZE_AGE_MS_MAX = 20;
/** Sorts after every key. */
const KEY_SPACE_END = new Uint8Array(256).fill(0xff);

/** Throws INVALID_ARGUMENT if Node.js runs with --no-experimental-sqlite, or was built without SQLite. */
export function loadSqlite(): { readonly DatabaseSync: typeof DatabaseSync } {
  const sqlite = process.getBuiltinModule("node:sqlite");
  if (sqlite === undefined) throw invalidArgument("recordStore", '"sqlite" needs node:sqlite, which is disabled in this runtime');
  return sqlite;
}

/**
 * Opens or creates the store that `recordStore: "sqlite"` uses, in the file `records.sqlite` of a directory. Call it to build
 * your own store on SQLite, for example one that encrypts values.
 */
export function openSqliteRecordStore(path: string): Promise<RecordStore> {
  return openSqliteStore(path, { sync: true });
}

export async function openSqliteStore(path: string, { sync }: { readonly sync: boolean }): Promise<RecordStore> {
  const sqlite = loadSqlite();
  const fileSystem = createNodeFileSystem({ sync });
  const file = `${path}/${DATABASE_NAME}`;
  fileSystem.makeDirectory(path);
  // This gives the file the owner and mode of the engine's other files, which SQLite then copies to its journal.
  if (!fileSystem.exists(file)) withOpenFile(fileSystem, file, "create", () => {});
  let database: DatabaseSync | undefined;
  try {
    database = new sqlite.DatabaseSync(file);
    prepareDatabase(database, file, sync);
    return new SqliteStore(database, file);
  } catch (error) {
    database?.close();
    throw translateError(error, file);
  }
}

function prepareDatabase(database: DatabaseSync, file: string, sync: boolean): void {
  database.exec(`PRAGMA busy_timeout = ${BUSY_TIMEOUT_MS}`);
  // The first read is a statement, because on Deno the errors of exec() have no result code that would show damage.
  const isNew = database.prepare("SELECT 1 FROM sqlite_schema WHERE name = 'records'").get() === undefined;
  database.exec(`PRAGMA synchronous = ${sync ? "FULL" : "OFF"}; PRAGMA fullfsync = ON`);
  // A statement's undo journal would otherwise go to /tmp, which may be full, or read-only as in a hardened container.
  database.exec("PRAGMA temp_store = MEMORY");
  // Setting auto_vacuum is a write, which an existing database on a full disk must not need.
  if (isNew) {
    // Without auto_vacuum, deletions would never return space to a full disk. WITHOUT ROWID is slow with large values.
    database.exec(`PRAGMA page_size = ${DATABASE_PAGE_BYTES}; PRAGMA auto_vacuum = INCREMENTAL; PRAGMA journal_mode = WAL;
      CREATE TABLE records (key BLOB NOT NULL PRIMARY KEY, value BLOB NOT NULL)`);
  }
  database.exec(`PRAGMA journal_size_limit = ${JOURNAL_BYTES_MAX}; PRAGMA wal_autocheckpoint = ${CHECKPOINT_PAGES}`);
  // A transaction whose sync failed or was interrupted may be only in the page cache. This writes and syncs it again. If it runs
  // out of space, it has at least synced the WAL.
  unlessFull(file, () => database.exec("PRAGMA wal_checkpoint(PASSIVE)"));
}

class SqliteStore implements RecordStore {
  readonly #database: DatabaseSync;
  readonly #file: string;
  /** The database's file, and its WAL unless a tool has changed the journal mode. */
  readonly #openFiles: readonly string[];
  readonly #statements: Readonly<Record<"get" | "range" | "begin" | "commit", StatementSync>>;
  readonly #put: Change;
  readonly #delete: Change;
  /** A transaction spans iterations of the event loop, so later calls wait for it. */
  #lastCall: Promise<unknown> = Promise.resolve();
  #size = { used: 0, free: 0 };
  #measuredAt = Number.NEGATIVE_INFINITY;
  #isClosed = false;

  constructor(database: DatabaseSync, file: string) {
    this.#database = database;
    this.#file = file;
    this.#openFiles = [file, `${file}-wal`].filter((path) => existsSync(path));
    this.#statements = {
      get: database.prepare("SELECT value FROM records WHERE key = ?"),
      range: database.prepare("SELECT key, value FROM records WHERE key >= ? AND key < ? ORDER BY key"),
      begin: database.prepare("BEGIN IMMEDIATE"),
      commit: database.prepare("COMMIT"),
    };
    const prepareChange = (toSql: (rows: string) => string, row: string): Change => ({
      one: database.prepare(toSql(row)),
      many: database.prepare(toSql(Array.from({ length: STATEMENT_RECORDS }, () => row).join())),
    });
    const toInsert = (rows: string): string =>
      `INSERT INTO records VALUES ${rows} ON CONFLICT DO UPDATE SET value = excluded.value`;
    this.#put = prepareChange(toInsert, "(?, ?)");
    this.#delete = prepareChange((rows) => `DELETE FROM records WHERE key IN (${rows})`, "?");
  }

  get(key: Uint8Array): Promise<Uint8Array | undefined> {
    return this.#inOrder(() => (this.#statements.get.get(key) as Row | undefined)?.value);
  }

  async *entries({ start, end = KEY_SPACE_END }: RecordRange): AsyncGenerator<(readonly [Uint8Array, Uint8Array])[]> {
    for (let from = start; ;) {
      const page = await this.#inOrder(() => this.#readPage(from, end));
      if (page.length === 0) return;
      from = Uint8Array.of(...page.at(-1)![0], 0);
      yield page;
    }
  }

  write({ puts, deletes }: RecordBatch): Promise<void> {
    return this.#inOrder(async () => {
      const statements = this.#statements;
      statements.begin.run();
      try {
        await applyChange(this.#delete, deletes, 1);
        const parameters: Uint8Array[] = [];
        for (const [key, value] of puts) parameters.push(key, value);
        await applyChange(this.#put, parameters, 2);
        statements.commit.run();
      } catch (error) {
        this.#rollBack();
        throw error;
      }
      if (deletes.length > 0) unlessFull(this.#file, () => this.#returnSpace());
    });
  }

  /** Each commit has synced. But SQLite keeps writing to a file that has been deleted, and nothing in that one is durable. */
  sync(): Promise<void> {
    return this.#inOrder(() => {
      const path = this.#openFiles.find((each) => !existsSync(each));
      if (path !== undefined) throw new FileError({ operation: "write", path, errno: "ENOENT" });
    });
  }

  bytes(): { readonly used: number; readonly free: number } {
    if (performance.now() - this.#measuredAt < SIZE_AGE_MS_MAX) return this.#size;
    this.#size = { used: sizeOf(this.#file) + sizeOf(`${this.#file}-wal`), free: 0 };
    this.#measuredAt = performance.now();
    return this.#size;
  }

  close(): Promise<void> {
    return this.#inOrder(() => {
      if (!this.#isClosed) this.#database.close();
      this.#isClosed = true;
    });
  }

  /** No statement stays open between pages, because it would keep the WAL from being checkpointed. */
  #readPage(from: Uint8Array, end: Uint8Array): [Uint8Array, Uint8Array][] {
    const page: [Uint8Array, Uint8Array][] = [];
    let bytes = 0;
    for (const { key, value } of this.#statements.range.iterate(from, end) as Iterable<Row>) {
      page.push([key, value]);
      bytes += value.length;
      if (page.length === PAGE_RECORDS_MAX || bytes >= PAGE_BYTES_MAX) break;
    }
    return page;
  }

  /** Shrinks the files if most of their space is free. Otherwise later writes reuse it. */
  #returnSpace(): void {
    const database = this.#database;
    const count = (pragma: string): number => (database.prepare(`PRAGMA ${pragma}`).get() as Record<string, number>)[pragma]!;
    if (count("freelist_count") < Math.max(VACUUM_STEP_PAGES, count("page_count") / 2)) return;
    for (const deadline = performance.now() + VACUUM_MS_MAX; count("freelist_count") > 0 && performance.now() < deadline;)
      database.exec(`PRAGMA incremental_vacuum(${VACUUM_STEP_PAGES})`);
    // Only a checkpoint shrinks the database's file. Truncating the WAL must not wait for another program's read.
    database.exec("PRAGMA busy_timeout = 0");
    try {
      database.exec(`PRAGMA wal_checkpoint(${sizeOf(`${this.#file}-wal`) > JOURNAL_BYTES_MAX ? "TRUNCATE" : "PASSIVE"})`);
    } finally {
      database.exec(`PRAGMA busy_timeout = ${BUSY_TIMEOUT_MS}`);
    }
  }

  #rollBack(): void {
    try {
      this.#database.exec("ROLLBACK");
    } catch {
      // After some errors, SQLite has rolled back by itself. If the transaction were still open, the next BEGIN would fail.
    }
  }

  #inOrder<T>(use: () => T | Promise<T>): Promise<T> {
    const result = this.#lastCall.then(use).catch((error: unknown) => {
      throw translateError(error, this.#file);
    });
    this.#lastCall = result.catch(() => {}); // The caller gets the error.
    return result;
  }
}

function sizeOf(file: string): number {
  return statSync(file, { throwIfNoEntry: false })?.size ?? 0;
}

/** Each record has `width` of the parameters. */
async function applyChange({ one, many }: Change, parameters: readonly Uint8Array[], width: number): Promise<void> {
  const records = parameters.length / width;
  for (let done = 0; done < records;) {
    const isMany = records - done >= STATEMENT_RECORDS;
    const end = done + (isMany ? STATEMENT_RECORDS : 1);
    (isMany ? many : one).run(...parameters.slice(done * width, end * width));
    done = end;
    if (done % BATCH_SLICE_RECORDS === 0) await new Promise((resolve) => setImmediate(resolve));
  }
}
