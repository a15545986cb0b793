/**
 * A reference model of the whole store: every revision is a full copy, and every query is a full
 * scan. The state machine, ranges, watches and snapshots must match it. Keys and values are Latin-1
 * strings.
 */
import type { KeyInterval } from "../../bytes.ts";
import type { ModelCommand, ModelResult } from "./model-commands.ts";
import type { ModelChange, ModelKv, ModelLease } from "./model-store.ts";
import { ModelSessions, sessionId, type EntrySession } from "./model-sessions.ts";
import { runTxn, freeLeaseId } from "./model-txn.ts";

export interface ModelEvent {
  readonly kind: "put" | "delete";
  readonly kv: ModelKv;
  readonly created: boolean;
  readonly cause: string | undefined;
  readonly prevKv: ModelKv | undefined;
}

export function bytesOf(text: string): Uint8Array {
  return new Uint8Array(Buffer.from(text, "latin1"));
}

export function textOf(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("latin1");
}

export function intervalOf(start: string, end: string | undefined): KeyInterval {
  return { start: bytesOf(start), end: end === undefined ? undefined : bytesOf(end) };
}

const NO_RESULT = { rejection: undefined, succeeded: false, deleted: 0, counter: 0, prevKvs: [], renewed: [], results: [] };

export class Model {
  revision = 1;
  compactRevision = 0;
  clockMs = 0;
  /** The state at each revision. */
  readonly states: Map<string, ModelKv>[] = [new Map(), new Map()];
  readonly events: ModelEvent[][] = [[], []];
  readonly #bytes: number[] = [0, 0];
  leases: ModelLease[] = [];
  readonly sessions: ModelSessions = new ModelSessions();
  #limits: { readonly maxRevisions: number; readonly maxBytes: number };

  constructor(limits: { readonly maxRevisions: number; readonly maxBytes: number }) {
    this.#limits = limits;
  }

  get state(): Map<string, ModelKv> {
    return this.states[this.revision]!;
  }

  get nextDue(): number | undefined {
    return this.leases.length === 0 ? undefined : Math.min(...this.leases.map((lease) => lease.dueMs));
  }

  apply(index: number, clockMs: number, commands: readonly ModelCommand[], session?: EntrySession): ModelResult[] {
    const before = this.revision;
    this.clockMs = Math.max(this.clockMs, clockMs);
    const due = this.leases.filter((lease) => lease.dueMs <= this.clockMs);
    due.sort((left, right) => left.dueMs - right.dueMs || (left.id < right.id ? -1 : 1));
    for (const { id } of due) this.#deleteLease(id, "expiry");
    this.sessions.expire(this.clockMs);
    const sessionIds = [...this.sessions.opened];
    const results = commands.map((command, at) => {
      const run = (): ModelResult => this.#run(index, at, command, sessionIds);
      if (session === undefined || command.op === "openSession" || command.op === "closeSession") return run();
      const numbers = { sequence: session.sequence + at, acked: session.acked };
      const response = this.sessions.applyOnce(sessionId(sessionIds, session.nth), numbers, this.clockMs, run);
      return typeof response === "string" ? { ...NO_RESULT, rejection: response, revision: this.revision } : response;
    });
    const historyBytes = (): number => this.#bytes.slice(this.compactRevision + 1).reduce((sum, bytes) => sum + bytes, 0);
    while (
      this.compactRevision < Math.min(before, this.revision - 1) &&
      (this.revision - this.compactRevision > this.#limits.maxRevisions || historyBytes() > this.#limits.maxBytes)
    ) {
      this.compactRevision++;
    }
    return results;
  }

  sorted(revision: number = this.revision): ModelKv[] {
    return [...this.states[revision]!.values()].sort((left, right) => (left.key < right.key ? -1 : 1));
  }

  within(start: string, end: string | undefined, revision: number = this.revision): ModelKv[] {
    return this.sorted(revision).filter((kv) => kv.key >= start && (end === undefined || kv.key < end));
  }

  #run(index: number, at: number, command: ModelCommand, sessionIds: readonly string[]): ModelResult {
    const result = NO_RESULT;
    if (command.op === "openSession" || command.op === "closeSession") {
      const { sessions, clockMs, revision } = this;
      if (command.op === "openSession") {
        sessions.open((BigInt(index) * 65_536n + BigInt(at)).toString(16).padStart(16, "0"), command, clockMs);
        return { ...result, revision };
      }
      const id = sessionId(sessionIds, command.nth);
      return { ...result, rejection: sessions.close(id) ? undefined : "sessionNotFound", revision };
    }
    if (command.op === "increment") {
      const txnResult = this.#runTxn(index, at, { op: "txn", txn: { compare: [], success: [command], failure: [] } }, result);
      return {
        ...result,
        rejection: txnResult.rejection,
        revision: txnResult.revision,
        counter: txnResult.results[0]?.number ?? 0,
      };
    }
    if (command.op === "txn" || command.op === "compact" || command.op === "limitHistory")
      return this.#runTxn(index, at, command, result);
    if (command.op === "grant" || command.op === "renew" || command.op === "revoke") return this.#runLease(command, result);
    const prevKvs = (kvs: readonly ModelKv[]): readonly ModelKv[] => ("prevKv" in command && command.prevKv === true ? kvs : []);
    if (command.op === "deleteKey" || command.op === "deleteRange") {
      const { start, end } = command.op === "deleteKey" ? { start: command.key, end: `${command.key}\0` } : command;
      const matches = this.within(start, end);
      if (matches.length > 0) this.change(matches.map((kv) => ({ key: kv.key, put: undefined, cause: "request" })));
      return { ...result, revision: this.revision, deleted: matches.length, prevKvs: prevKvs(matches) };
    }
    const before = this.state.get(command.key);
    const keepsLease = command.op === "put" && command.ignoreLease === true;
    if (keepsLease && before === undefined) return { ...result, rejection: "keyNotFound", revision: this.revision };
    if (command.op === "compareAndSwap" && before?.value !== command.expected) return { ...result, revision: this.revision };
    let lease = keepsLease ? before!.lease : undefined;
    if (command.op === "put" && command.lease !== undefined) {
      lease = command.lease;
      if (!this.leases.some(({ id }) => id === lease)) return { ...result, rejection: "leaseNotFound", revision: this.revision };
    } else if (command.ttlMs !== undefined) {
      lease = freeLeaseId(this, (BigInt(index) * 65_536n + BigInt(at)).toString(16));
      this.leases.push({ id: lease, ttlMs: command.ttlMs, dueMs: this.clockMs + command.ttlMs, isImplicit: true });
    }
    this.change([{ key: command.key, put: { value: command.value, lease }, cause: undefined }]);
    const succeeded = command.op === "compareAndSwap";
    return { ...result, revision: this.revision, succeeded, prevKvs: prevKvs(before === undefined ? [] : [before]) };
  }

  #runTxn(
    index: number,
    at: number,
    command: ModelCommand & { readonly op: "txn" | "compact" | "limitHistory" },
    emptyResult: Omit<ModelResult, "revision">,
  ): ModelResult {
    switch (command.op) {
      case "txn": {
        const leaseId = (BigInt(index) * 65_536n + BigInt(at)).toString(16).padStart(16, "0");
        const { rejection, succeeded, results } = runTxn(this, command.txn, leaseId);
        return { ...emptyResult, rejection, succeeded, results, revision: this.revision };
      }
      case "compact": {
        const { revision, compactRevision } = this;
        if (command.revision > revision) return { ...emptyResult, rejection: "future", revision };
        if (compactRevision > 0 && command.revision <= compactRevision + 1)
          return { ...emptyResult, rejection: "compacted", revision };
        this.compactRevision = Math.max(0, command.revision - 1);
        return { ...emptyResult, revision };
      }
      case "limitHistory":
        this.#limits = command;
        return { ...emptyResult, revision: this.revision };
    }
  }

  #runLease(
    command: ModelCommand & { readonly op: "grant" | "renew" | "revoke" },
    emptyResult: Omit<ModelResult, "revision">,
  ): ModelResult {
    const result = { ...emptyResult, revision: this.revision };
    switch (command.op) {
      case "grant":
        if (this.lease(command.lease) !== undefined) return { ...result, rejection: "leaseExists" };
        this.leases.push({ id: command.lease, ttlMs: command.ttlMs, dueMs: this.clockMs + command.ttlMs, isImplicit: false });
        return result;
      case "revoke":
        if (this.lease(command.lease) === undefined) return { ...result, rejection: "leaseNotFound" };
        this.#deleteLease(command.lease, "revocation");
        return { ...result, revision: this.revision };
      case "renew": {
        const renewed: number[] = [];
        for (const id of command.leases) {
          renewed.push(this.lease(id)?.ttlMs ?? 0);
          this.leases = this.leases.map((lease) => (lease.id === id ? { ...lease, dueMs: this.clockMs + lease.ttlMs } : lease));
        }
        return { ...result, renewed };
      }
    }
  }

  lease(id: string): ModelLease | undefined {
    return this.leases.find((lease) => lease.id === id);
  }

  leaseKeys(id: string): string[] {
    return this.sorted()
      .filter((kv) => kv.lease === id)
      .map((kv) => kv.key);
  }

  #deleteLease(id: string, cause: string): void {
    const keys = this.leaseKeys(id);
    this.leases = this.leases.filter((lease) => lease.id !== id);
    if (keys.length > 0) this.change(keys.map((key) => ({ key, put: undefined, cause })));
  }

  change(changes: readonly ModelChange[]): void {
    const revision = this.revision + 1;
    const state = new Map(this.state);
    const events: ModelEvent[] = [];
    let bytes = 0;
    for (const { key, put, cause } of changes) {
      const prevKv = state.get(key);
      bytes += 16;
      if (prevKv !== undefined) bytes += 64 + key.length + prevKv.value.length;
      if (put === undefined) {
        bytes += 64 + key.length;
        state.delete(key);
        const kv = { key, value: "", createRevision: 0, modRevision: revision, version: 0, lease: undefined };
        events.push({ kind: "delete", kv, created: false, cause, prevKv });
      } else {
        const createRevision = prevKv?.createRevision ?? revision;
        const kv = { key, ...put, createRevision, modRevision: revision, version: (prevKv?.version ?? 0) + 1 };
        state.set(key, kv);
        events.push({ kind: "put", kv, created: prevKv === undefined, cause: undefined, prevKv });
      }
    }
    this.states[revision] = state;
    this.events[revision] = events;
    this.#bytes[revision] = bytes;
    this.revision = revision;
    const attached = new Set([...state.values()].map((kv) => kv.lease));
    this.leases = this.leases.filter(({ id, isImplicit }) => !isImplicit || attached.has(id));
  }
}
