/**
 * Generates random requests for every entry point. Each has two forms: the required permissions
 * that the real code derives after an encoding round trip, and the accesses that docs/security.md
 * specifies, as input for auth-model.ts.
 */
import { ByteWriter, mapKeyToBytes, type KeyInterval } from "../../../core/bytes.ts";
import type { RequiredPermission } from "../../../core/kv/auth/authorizer.ts";
import { CommandReader, type CommandBatch } from "../../../core/kv/commands/command.ts";
import type { RangeRequest } from "../../../core/kv/commands/range-request.ts";
import { writeTxn } from "../../../core/kv/commands/txn-codec.ts";
import type { TxnCommand, TxnCommandOp } from "../../../core/kv/commands/txn-command.ts";
import { ReadBatch } from "../../../core/kv/reads/point-reads.ts";
import { FEATURE_LEVEL } from "../../../core/feature-levels.ts";
import type { ToNode } from "../../../protocol/messages.ts";
import type { SimRandom } from "../../../testing/simulated/sim-random.ts";
import { decodeProto, encodeProto } from "../../../wire/codec/message-codec.ts";
import type { MessageInit, MessageName } from "../../../wire/schema/messages.ts";
import { SERVICES } from "../../../wire/schema/tables.generated.ts";
import type { Rule } from "../rule.ts";
import { RULES } from "../../method-permissions.ts";
import { packCommands } from "./batches.ts";
import { isInRange, NAMED_KEYS, UNIVERSE, type ModelAccess } from "./auth-model.ts";
import { LOCK_RULES, ELECTION_RULES } from "../../../features/locks/server/feature.ts";
import { permissionsForCall } from "../../../protocol/call-table.ts";

export const USER_NAMES: readonly string[] = ["root", "ann", "bob", "\u00E9\u{1F600}"];
export const ROLE_NAMES: readonly string[] = ["root", "r1", "r2", "r3", "ann"];

export interface GeneratedRequest {
  readonly required: readonly RequiredPermission[];
  readonly accesses: readonly ModelAccess[];
}

const EMPTY = new Uint8Array(0);
const NEW_JOB = { id: Uint8Array.of(1), options: EMPTY, payload: EMPTY, priority: 0, delayMs: 0, maxAttempts: 1, maxStalls: 0 };
const ADD_JOB = { key: new Uint8Array(0), group: new Uint8Array(0), keyWindowMs: 0, kind: "add", ...NEW_JOB } as const;
const KV = "etcdserverpb.KV";
const ENGINE = "d_engine.client.RaftClientService";
const ELECTION = "v3electionpb.Election";
const READ = ["read"] as const;
const WRITE = ["write"] as const;
const BOTH = ["read", "write"] as const;
const CALL_FIELDS = { call: 1, timeoutMs: 1, consistency: "linearizable", minRevision: 0 } as const;

type AccessModes = readonly ("read" | "write")[];

/** Generates one request. Each method records the accesses required by the part that it generates. */
export class RequestGenerator {
  readonly #random: SimRandom;
  readonly #accesses: ModelAccess[] = [];

  constructor(random: SimRandom) {
    this.#random = random;
  }

  generate(): GeneratedRequest {
    const entryPoint = this.#random.below(3);
    const required = entryPoint === 0 ? this.#command() : entryPoint === 1 ? this.#call() : this.#method();
    return { required, accesses: this.#accesses };
  }

  #record(accesses: AccessModes, keys: readonly string[]): void {
    for (const access of accesses) this.#accesses.push({ access, keys });
  }

  #withAccess<T>(access: "user" | "admin", result: T): T {
    this.#accesses.push({ access });
    return result;
  }

  #key(accesses: AccessModes): Uint8Array {
    const key = this.#random.pick(NAMED_KEYS);
    this.#record(accesses, [key]);
    return mapKeyToBytes(key);
  }

  /** The interval may be empty, reversed, or unbounded at either end. */
  #interval(accesses: AccessModes): KeyInterval {
    const random = this.#random;
    const start = random.chance(0.1) ? "" : random.pick(NAMED_KEYS);
    const end = random.chance(0.2) ? undefined : random.chance(0.02) ? "" : random.pick(NAMED_KEYS);
    this.#record(
      accesses,
      UNIVERSE.filter((key) => key >= start && (end === undefined || key < end)),
    );
    return { start: mapKeyToBytes(start), end: end === undefined ? undefined : mapKeyToBytes(end) };
  }

  #target(accesses: AccessModes): Uint8Array | KeyInterval {
    return this.#random.chance(0.6) ? this.#key(accesses) : this.#interval(accesses);
  }

  #etcdKeys(accesses: AccessModes): { readonly key: Uint8Array; readonly range_end: Uint8Array } {
    const from = this.#random.pick(NAMED_KEYS);
    const end = this.#random.chance(0.5) ? "" : this.#random.pick(NAMED_KEYS);
    this.#record(
      accesses,
      UNIVERSE.filter((key) => isInRange(key, from, end)),
    );
    return { key: mapKeyToBytes(from), range_end: mapKeyToBytes(end) };
  }

  /** Picks a name and records an access to all keys prefixed with that name plus `suffix`. */
  #prefix(accesses: AccessModes, suffix: string): Uint8Array {
    const name = this.#random.chance(0.1) ? "" : this.#random.pick(NAMED_KEYS);
    this.#record(
      accesses,
      UNIVERSE.filter((key) => key.startsWith(name + suffix)),
    );
    return mapKeyToBytes(name);
  }

  #listOf<T>(generate: () => T): T[] {
    return Array.from({ length: this.#random.pick([0, 0, 1, 1, 2]) }, generate);
  }

  #oneOf<T>(...generators: (() => T)[]): T {
    return this.#random.pick(generators)();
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
      const noExpiry = { lease: undefined, ttlMs: undefined };
      const kinds: (() => TxnCommandOp)[] = [
        () => ({ kind: "get", key: this.#key(READ) }),
        () => ({ kind: "range", request: this.#range() }),
        () => ({
          kind: "put",
          key: this.#key(written),
          value: EMPTY,
          ...noExpiry,
          ignoreValue: false,
          ignoreLease: false,
          prevKv,
        }),
        () => ({ kind: "increment", key: this.#key(BOTH), by: 1, ...noExpiry }),
        () => ({ kind: "delete", where: this.#target(written), prevKv }),
        () => ({ kind: "record", key: this.#prefix(WRITE, ""), command: ADD_JOB }),
        () => this.#withAccess("user", { kind: "txn", txn: this.#txn(depth + 1, false) } as const),
      ];
      return this.#oneOf(...kinds.slice(0, isReadOnly ? 2 : depth < 3 ? 7 : 6));
    };
    const equal = { target: "version", result: "equal", number: 0, value: EMPTY, lease: undefined } as const;
    return {
      compare: this.#listOf(() => ({
        ...equal,
        target: this.#random.pick(["version", "modRevision"] as const),
        where: this.#target(READ),
      })),
      success: this.#listOf(op),
      failure: this.#listOf(op),
    };
  }

  #packedTxn(isReadOnly: boolean): Uint8Array<ArrayBuffer> {
    const writer = new ByteWriter(256);
    writeTxn(writer, this.#txn(0, isReadOnly));
    return writer.take();
  }

  /** Generates a log command. */
  #command(): readonly RequiredPermission[] {
    const prevKv = this.#random.chance(0.3);
    const written = prevKv ? BOTH : WRITE;
    const txn = (batch: CommandBatch): void => batch.txn(this.#packedTxn(false));
    const rare = this.#random.pick<(batch: CommandBatch) => void>([
      (batch) => this.#withAccess("admin", batch).compact(1),
      (batch) => this.#withAccess("admin", batch).freeHistory(1),
      (batch) => this.#withAccess("admin", batch).limitHistory({ maxRevisions: 1, maxBytes: 1 }),
      (batch) => this.#withAccess("admin", batch).changeAuth({ kind: "grantRole", user: "ann", role: "root" }),
      (batch) => this.#withAccess("admin", batch).txn(Uint8Array.of(1, 2, 3)),
      (batch) => this.#withAccess("user", batch).changeAuth({ kind: "logIn", digest: "" }),
      (batch) => this.#withAccess("user", batch).grantLease("0000000000000001", 1_000),
      (batch) => this.#withAccess("user", batch).openSession({ window: 1, lifeMs: 1_000 }),
    ]);
    const { commands } = packCommands(
      this.#random.pick([
        (batch) => batch.put(this.#key(written), EMPTY, { prevKv }),
        (batch) => batch.deleteKey(this.#key(written), { prevKv }),
        (batch) => batch.deleteRange(this.#interval(written), { prevKv }),
        (batch) => batch.compareAndSwap(this.#key(BOTH), undefined, EMPTY),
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
    return reader.declaration.permissions(reader);
  }

  /** Generates a node call, as issued by engine.as() and connect(). */
  #call(): readonly RequiredPermission[] {
    const reads = (): object => {
      const batch = this.#withAccess("user", new ReadBatch());
      this.#listOf(() => batch.get(this.#key(READ)));
      return { kind: "read", count: batch.count, reads: batch.finish() };
    };
    const call = this.#oneOf<object>(
      reads,
      () => this.#withAccess("user", { kind: "readTxn", txn: this.#packedTxn(true) }),
      () => ({ kind: "range", request: this.#range() }),
      () => ({ kind: "watch", interval: this.#interval(READ) }),
      () =>
        this.#oneOf<object>(
          () => this.#withAccess("user", { kind: this.#random.pick(["write", "lease", "members", "inspect"]) }),
          () => this.#withAccess("user", { kind: "authInfo", list: "none" }),
          () => this.#withAccess("admin", { kind: "authInfo", list: this.#random.pick(["users", "roles"]) }),
          () =>
            this.#withAccess("admin", {
              kind: this.#random.pick(["hash", "snapshot", "moveLeader", "changeMember", "subscribeAuth"]),
            }),
        ),
    );
    return permissionsForCall({ ...CALL_FIELDS, ...call } as ToNode);
  }

  #etcdWrite(): { readonly prev_kv: boolean; readonly accesses: AccessModes } {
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
      () => this.#withAccess("user", { request_txn: this.#etcdTxn(depth + 1) }),
    ];
    const op = (): MessageInit<"etcdserverpb.RequestOp"> => this.#oneOf(...kinds.slice(0, depth < 3 ? 4 : 3));
    return { compare: this.#listOf(() => this.#etcdKeys(READ)), success: this.#listOf(op), failure: this.#listOf(op) };
  }

  #named(access: "self" | "role"): string {
    const name = this.#random.pick(access === "self" ? USER_NAMES : ROLE_NAMES);
    this.#accesses.push({ access, name });
    return name;
  }

  /** Generates a gRPC request. */
  #method(): readonly RequiredPermission[] {
    const random = this.#random;
    const txn = (): readonly RequiredPermission[] => methodPermissions(KV, "Txn", this.#etcdTxn(0));
    const engineWrite = (command: object): readonly RequiredPermission[] =>
      methodPermissions(ENGINE, "HandleClientWrite", { command });
    const others = (): readonly RequiredPermission[] =>
      this.#oneOf(
        () => methodPermissions("v3lockpb.Lock", "Lock", { name: this.#prefix(BOTH, "/") }),
        () => methodPermissions("v3lockpb.Lock", "Unlock", { key: this.#key(WRITE) }),
        () => methodPermissions(ELECTION, "Campaign", { name: this.#prefix(BOTH, "/") }),
        () => methodPermissions(ELECTION, random.pick(["Leader", "Observe"]), { name: this.#prefix(READ, "/") }),
        () => methodPermissions(ELECTION, random.pick(["Proclaim", "Resign"]), { leader: { key: this.#key(BOTH) } }),
        () => engineWrite({ [random.pick(["insert", "delete"])]: { key: this.#key(WRITE) } }),
        () => engineWrite({ compare_and_swap: { key: this.#key(BOTH) } }),
        () =>
          methodPermissions(ENGINE, "HandleClientRead", this.#withAccess("user", { keys: this.#listOf(() => this.#key(READ)) })),
        () => methodPermissions(ENGINE, "HandleClientScan", { prefix: this.#prefix(READ, "") }),
        () => methodPermissions("etcdserverpb.Auth", "UserGet", { name: this.#named("self") }),
        () => methodPermissions("etcdserverpb.Auth", "RoleGet", { role: this.#named("role") }),
        () => methodPermissions("etcdserverpb.Auth", "AuthStatus", {}),
        () => methodPermissions(KV, "Compact", this.#withAccess("admin", {})),
      );
    return this.#oneOf(
      () =>
        methodPermissions(KV, random.pick(["Range", "RangeStream"]), { ...this.#etcdKeys(READ), count_only: random.chance(0.3) }),
      () => methodPermissions(KV, "Put", this.#etcdPut()),
      () => methodPermissions(KV, "DeleteRange", this.#etcdDelete()),
      txn,
      txn,
      others,
      others,
    );
  }
}

const ALL_RULES = { ...RULES, "v3lockpb.Lock": LOCK_RULES, "v3electionpb.Election": ELECTION_RULES };

function methodPermissions(service: keyof typeof ALL_RULES, method: string, request: object): readonly RequiredPermission[] {
  const [, type] = (SERVICES[service] as Readonly<Record<string, readonly [string, MessageName, string]>>)[method]!;
  const parsed = decodeProto(type, new Uint8Array(encodeProto(type, request)));
  return (ALL_RULES[service] as Readonly<Record<string, Rule<never>>>)[method]!.requiredPermissions(parsed as never, 128);
}
