/**
 * Generates random requests for every entry point. Each has two forms: the required permissions
 * that the real code derives after an encoding round trip, and the accesses that docs/auth.md
 * specifies, as input for simple-accounts.ts.
 */
import { needsOfCall } from "../../../client/auth/call-needs.ts";
import { ByteWriter, bytesOfMapKey, type KeyInterval } from "../../../core/bytes.ts";
import type { Need } from "../../../core/kv/accounts/judge.ts";
import { needsOfCommand } from "../../../core/kv/commands/command-needs.ts";
import { CommandReader, type CommandBatch } from "../../../core/kv/commands/command.ts";
import type { RangeRequest } from "../../../core/kv/commands/range-request.ts";
import { writeTxn } from "../../../core/kv/commands/txn-codec.ts";
import type { TxnCommand, TxnCommandOp } from "../../../core/kv/commands/txn-command.ts";
import { ReadBatch } from "../../../core/kv/reads/point-reads.ts";
import { FEATURE_LEVEL } from "../../../core/levels.ts";
import type { ToNode } from "../../../node/context/boundary.ts";
import type { SimRandom } from "../../../testing/simulated/sim-random.ts";
import { decodeProto, encodeProto } from "../../codec/message-codec.ts";
import type { MessageInit, MessageName } from "../../schema/messages.ts";
import { SERVICES } from "../../schema/tables.ts";
import type { Rule } from "../rule.ts";
import { RULES } from "../rules.ts";
import { packCommands } from "./batches.ts";
import { isIn, NAMED_KEYS, UNIVERSE, type Wish } from "./simple-accounts.ts";

export const USER_NAMES: readonly string[] = ["root", "ann", "bob", "\u00E9\u{1F600}"];
export const ROLE_NAMES: readonly string[] = ["root", "r1", "r2", "r3", "ann"];

export interface DrawnRequest {
  readonly needs: readonly Need[];
  readonly wishes: readonly Wish[];
}

const NOTHING = new Uint8Array(0);
const KV = "etcdserverpb.KV";
const ENGINE = "d_engine.client.RaftClientService";
const ELECTION = "v3electionpb.Election";
const READ = ["read"] as const;
const WRITE = ["write"] as const;
const BOTH = ["read", "write"] as const;
const ASKED = { call: 1, timeoutMs: 1, consistency: "linearizable", minRevision: 0 } as const;

type Accesses = readonly ("read" | "write")[];

/** Generates one request. Each method records the accesses required by the part that it generates. */
export class RequestDraw {
  readonly #random: SimRandom;
  readonly #wishes: Wish[] = [];

  constructor(random: SimRandom) {
    this.#random = random;
  }

  draw(): DrawnRequest {
    const way = this.#random.below(3);
    const needs = way === 0 ? this.#command() : way === 1 ? this.#call() : this.#method();
    return { needs, wishes: this.#wishes };
  }

  #wish(accesses: Accesses, keys: readonly string[]): void {
    for (const access of accesses) this.#wishes.push({ access, keys });
  }

  #is<T>(access: "user" | "admin", result: T): T {
    this.#wishes.push({ access });
    return result;
  }

  #key(accesses: Accesses): Uint8Array {
    const key = this.#random.pick(NAMED_KEYS);
    this.#wish(accesses, [key]);
    return bytesOfMapKey(key);
  }

  /** The interval may be empty, reversed, or unbounded at either end. */
  #interval(accesses: Accesses): KeyInterval {
    const random = this.#random;
    const start = random.chance(0.1) ? "" : random.pick(NAMED_KEYS);
    const end = random.chance(0.2) ? undefined : random.chance(0.02) ? "" : random.pick(NAMED_KEYS);
    this.#wish(
      accesses,
      UNIVERSE.filter((key) => key >= start && (end === undefined || key < end)),
    );
    return { start: bytesOfMapKey(start), end: end === undefined ? undefined : bytesOfMapKey(end) };
  }

  #where(accesses: Accesses): Uint8Array | KeyInterval {
    return this.#random.chance(0.6) ? this.#key(accesses) : this.#interval(accesses);
  }

  #etcdKeys(accesses: Accesses): { readonly key: Uint8Array; readonly range_end: Uint8Array } {
    const from = this.#random.pick(NAMED_KEYS);
    const end = this.#random.chance(0.5) ? "" : this.#random.pick(NAMED_KEYS);
    this.#wish(
      accesses,
      UNIVERSE.filter((key) => isIn(key, from, end)),
    );
    return { key: bytesOfMapKey(from), range_end: bytesOfMapKey(end) };
  }

  /** Picks a name and records an access to all keys prefixed with that name plus `behind`. */
  #prefix(accesses: Accesses, behind: string): Uint8Array {
    const name = this.#random.chance(0.1) ? "" : this.#random.pick(NAMED_KEYS);
    this.#wish(
      accesses,
      UNIVERSE.filter((key) => key.startsWith(name + behind)),
    );
    return bytesOfMapKey(name);
  }

  #some<T>(draw: () => T): T[] {
    return Array.from({ length: this.#random.pick([0, 0, 1, 1, 2]) }, draw);
  }

  #one<T>(...draws: (() => T)[]): T {
    return this.#random.pick(draws)();
  }

  #range(): RangeRequest {
    const countOnly = this.#random.chance(0.3);
    const plain = { limit: 0, order: "ascending", sortBy: "key", keysOnly: false, revision: undefined } as const;
    return { ...plain, interval: this.#interval(READ), countOnly };
  }

  #txn(depth: number, isReadOnly: boolean): TxnCommand {
    const op = (): TxnCommandOp => {
      const prevKv = this.#random.chance(0.3);
      const written = prevKv ? BOTH : WRITE;
      const forever = { lease: undefined, ttlMs: undefined };
      const kinds: (() => TxnCommandOp)[] = [
        () => ({ kind: "get", key: this.#key(READ) }),
        () => ({ kind: "range", request: this.#range() }),
        () => ({
          kind: "put",
          key: this.#key(written),
          value: NOTHING,
          ...forever,
          ignoreValue: false,
          ignoreLease: false,
          prevKv,
        }),
        () => ({ kind: "increment", key: this.#key(BOTH), by: 1, ...forever }),
        () => ({ kind: "delete", where: this.#where(written), prevKv }),
        () => this.#is("user", { kind: "txn", txn: this.#txn(depth + 1, false) } as const),
      ];
      return this.#one(...kinds.slice(0, isReadOnly ? 2 : depth < 3 ? 6 : 5));
    };
    const equal = { target: "version", result: "equal", number: 0, value: NOTHING, lease: undefined } as const;
    return {
      compare: this.#some(() => ({ ...equal, where: this.#where(READ) })),
      success: this.#some(op),
      failure: this.#some(op),
    };
  }

  #packedTxn(isReadOnly: boolean): Uint8Array<ArrayBuffer> {
    const writer = new ByteWriter(256);
    writeTxn(writer, this.#txn(0, isReadOnly));
    return writer.take();
  }

  /** Generates a log command. */
  #command(): readonly Need[] {
    const prevKv = this.#random.chance(0.3);
    const written = prevKv ? BOTH : WRITE;
    const txn = (batch: CommandBatch): void => batch.txn(this.#packedTxn(false));
    const rare = this.#random.pick<(batch: CommandBatch) => void>([
      (batch) => this.#is("admin", batch).compact(1),
      (batch) => this.#is("admin", batch).freeHistory(1),
      (batch) => this.#is("admin", batch).limitHistory({ revisionsMax: 1, bytesMax: 1 }),
      (batch) => this.#is("admin", batch).changeAccounts({ kind: "grantRole", user: "ann", role: "root" }),
      (batch) => this.#is("admin", batch).txn(Uint8Array.of(1, 2, 3)),
      (batch) => this.#is("user", batch).changeAccounts({ kind: "logIn", digest: "" }),
      (batch) => this.#is("user", batch).grantLease("0000000000000001", 1_000),
      (batch) => this.#is("user", batch).openSession({ window: 1, lifeMs: 1_000 }),
    ]);
    const { commands } = packCommands(
      this.#random.pick([
        (batch) => batch.put(this.#key(written), NOTHING, { prevKv }),
        (batch) => batch.deleteKey(this.#key(written), { prevKv }),
        (batch) => batch.deleteRange(this.#interval(written), { prevKv }),
        (batch) => batch.compareAndSwap(this.#key(BOTH), undefined, NOTHING),
        (batch) => batch.increment(this.#key(BOTH), 1),
        txn,
        txn,
        txn,
        rare,
      ]),
    );
    const reader = new CommandReader();
    reader.open(commands, FEATURE_LEVEL);
    const fault = reader.next();
    if (fault !== undefined) throw new Error(`failed to decode a generated command: ${fault}`);
    return needsOfCommand(reader);
  }

  /** Generates a node call, as issued by engine.as() and connect(). */
  #call(): readonly Need[] {
    const reads = (): object => {
      const batch = this.#is("user", new ReadBatch());
      this.#some(() => batch.get(this.#key(READ)));
      return { kind: "read", count: batch.count, reads: batch.finish() };
    };
    const call = this.#one<object>(
      reads,
      () => this.#is("user", { kind: "readTxn", txn: this.#packedTxn(true) }),
      () => ({ kind: "range", request: this.#range() }),
      () => ({ kind: "watch", interval: this.#interval(READ) }),
      () =>
        this.#one<object>(
          () => this.#is("user", { kind: this.#random.pick(["write", "lease", "members", "inspect"]) }),
          () => this.#is("user", { kind: "accounts", list: "none" }),
          () => this.#is("admin", { kind: "accounts", list: this.#random.pick(["users", "roles"]) }),
          () =>
            this.#is("admin", { kind: this.#random.pick(["hash", "backup", "moveLeader", "changeMember", "followAccounts"]) }),
        ),
    );
    return needsOfCall({ ...ASKED, ...call } as ToNode);
  }

  #etcdWrite(): { readonly prev_kv: boolean; readonly accesses: Accesses } {
    return this.#random.chance(0.3) ? { prev_kv: true, accesses: BOTH } : { prev_kv: false, accesses: WRITE };
  }

  #etcdPut(): MessageInit<"etcdserverpb.PutRequest"> {
    const { prev_kv, accesses } = this.#etcdWrite();
    return { key: this.#key(accesses), prev_kv, ignore_value: this.#random.chance(0.2) };
  }

  #etcdDelete(): MessageInit<"etcdserverpb.DeleteRangeRequest"> {
    const { prev_kv, accesses } = this.#etcdWrite();
    return { ...this.#etcdKeys(accesses), prev_kv };
  }

  #etcdTxn(depth: number): MessageInit<"etcdserverpb.TxnRequest"> {
    const kinds: (() => MessageInit<"etcdserverpb.RequestOp">)[] = [
      () => ({ request_range: this.#etcdKeys(READ) }),
      () => ({ request_put: this.#etcdPut() }),
      () => ({ request_delete_range: this.#etcdDelete() }),
      () => this.#is("user", { request_txn: this.#etcdTxn(depth + 1) }),
    ];
    const op = (): MessageInit<"etcdserverpb.RequestOp"> => this.#one(...kinds.slice(0, depth < 3 ? 4 : 3));
    return { compare: this.#some(() => this.#etcdKeys(READ)), success: this.#some(op), failure: this.#some(op) };
  }

  #named(access: "self" | "role"): string {
    const name = this.#random.pick(access === "self" ? USER_NAMES : ROLE_NAMES);
    this.#wishes.push({ access, name });
    return name;
  }

  /** Generates a gRPC request. */
  #method(): readonly Need[] {
    const random = this.#random;
    const txn = (): readonly Need[] => needsOfMethod(KV, "Txn", this.#etcdTxn(0));
    const engineWrite = (command: object): readonly Need[] => needsOfMethod(ENGINE, "HandleClientWrite", { command });
    const others = (): readonly Need[] =>
      this.#one(
        () => needsOfMethod("v3lockpb.Lock", "Lock", { name: this.#prefix(BOTH, "/") }),
        () => needsOfMethod("v3lockpb.Lock", "Unlock", { key: this.#key(WRITE) }),
        () => needsOfMethod(ELECTION, "Campaign", { name: this.#prefix(BOTH, "/") }),
        () => needsOfMethod(ELECTION, random.pick(["Leader", "Observe"]), { name: this.#prefix(READ, "/") }),
        () => needsOfMethod(ELECTION, random.pick(["Proclaim", "Resign"]), { leader: { key: this.#key(BOTH) } }),
        () => engineWrite({ [random.pick(["insert", "delete"])]: { key: this.#key(WRITE) } }),
        () => engineWrite({ compare_and_swap: { key: this.#key(BOTH) } }),
        () => needsOfMethod(ENGINE, "HandleClientRead", this.#is("user", { keys: this.#some(() => this.#key(READ)) })),
        () => needsOfMethod(ENGINE, "HandleClientScan", { prefix: this.#prefix(READ, "") }),
        () => needsOfMethod("etcdserverpb.Auth", "UserGet", { name: this.#named("self") }),
        () => needsOfMethod("etcdserverpb.Auth", "RoleGet", { role: this.#named("role") }),
        () => needsOfMethod("etcdserverpb.Auth", "AuthStatus", {}),
        () => needsOfMethod(KV, "Compact", this.#is("admin", {})),
      );
    return this.#one(
      () => needsOfMethod(KV, random.pick(["Range", "RangeStream"]), { ...this.#etcdKeys(READ), count_only: random.chance(0.3) }),
      () => needsOfMethod(KV, "Put", this.#etcdPut()),
      () => needsOfMethod(KV, "DeleteRange", this.#etcdDelete()),
      txn,
      txn,
      others,
      others,
    );
  }
}

function needsOfMethod(service: keyof typeof RULES, method: string, request: object): readonly Need[] {
  const [, type] = (SERVICES[service] as Readonly<Record<string, readonly [string, MessageName, string]>>)[method]!;
  const parsed = decodeProto(type, new Uint8Array(encodeProto(type, request)));
  return (RULES[service] as Readonly<Record<string, Rule<never>>>)[method]!.needs(parsed as never, 128);
}
