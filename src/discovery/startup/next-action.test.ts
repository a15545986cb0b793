/** The table of a starting replica's actions, row by row, and the safety properties over all combinations of observations. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Identity } from "../../node/context/node-context.ts";
import type { Generation } from "../ledger/ledger.ts";
import { assertSafeToDiscard } from "./discard-safety.ts";
import { nextAction, nextActionWithoutLedger, type Action, type Facts, type Observations, type Read } from "./next-action.ts";

const IDS = { memberId: "member", name: "a", incarnation: "disk", bootstrap: undefined, initialBase: undefined };
const JOINING: Identity = { ...IDS, clusterId: "", phase: "joining" };
const UNFORMED: Identity = { ...IDS, clusterId: "", phase: "bootstrapping" };
const MEMBER: Identity = { ...IDS, clusterId: "newest", phase: "active" };
const OTHER_MEMBER: Identity = { ...MEMBER, clusterId: "other" };
const REMOVED: Identity = { ...MEMBER, removedFrom: [] };
const SUPERSEDED: Identity = { ...MEMBER, superseded: "a copy" };
const PREPARED: Identity = { ...IDS, clusterId: "other", phase: "pending", generation: 3 };
const CLAIMANT: Identity = { ...PREPARED, clusterId: "newest", generation: 2 };
const restored = (digest: string): Identity["restored"] => ({ digest, index: 1, clockMs: 0, featureLevel: 1 });
const HALF_PREPARED: Identity = { ...PREPARED, generation: undefined, restored: restored("discovery 7") };
const RESTORED: Identity = { ...HALF_PREPARED, restored: restored("operator 7") };
const RESTORE_TO_MS = 5;
const PREPARED_FOR_TIME: Identity = {
  ...PREPARED,
  recovery: { lostCluster: "newest", source: "backup", revision: 1, recoveredAtMs: 9, restoredToMs: RESTORE_TO_MS },
};

const CLAIM = { clusterId: "newest", address: "a:1", revision: 1, nonce: "nonce", storedAtMs: undefined };
const UNSEALED: Generation = { ...CLAIM, number: 2, sealedIndex: undefined };
const SEALED: Generation = { ...UNSEALED, sealedIndex: 9 };

const DEFAULTS: Observations = {
  identity: undefined,
  recordedCluster: undefined,
  newest: UNSEALED,
  abandonCluster: undefined,
  restoreToMs: undefined,
  hasBackup: true,
  hasOpenedNode: false,
  mayHaveLostClaim: false,
  hasRepairedRecently: false,
};

const NO_LEDGER = { newest: undefined, phase: "replaceable" } as const;
const AFTER_SEAL = { newest: SEALED, phase: "replaceable" } as const;
const SEALER = { ...AFTER_SEAL, identity: MEMBER, isBackupComplete: false, hasSealed: true } as const;
const OTHER_LEDGER = { recordedCluster: "other", hasExpectedCluster: false } as const;
const ABANDONED_LEDGER = { ...OTHER_LEDGER, abandonCluster: "other" } as const;
const FOREIGN = { identity: OTHER_MEMBER, olderGeneration: "none" } as const;
const RESTORING = { restoreToMs: RESTORE_TO_MS, hasSearchedRestores: true } as const;

const describe = (action: Action): string =>
  [action.kind, "reason" in action && action.reason, "offersCopy" in action && action.offersCopy && "with offer"]
    .filter(Boolean)
    .join(" ");

/** Unless a row says otherwise, the newest cluster is running, and the directory is empty. */
const ROWS: readonly (readonly [situation: string, observed: Partial<Observations>, action: string])[] = [
  ["a copy has seen no leader", { identity: SUPERSEDED, hasSeenLeader: false }, "wait supersededWithoutLeader"],
  ["a copy has seen a leader", { identity: SUPERSEDED, hasSeenLeader: true }, "archive superseded"],
  [
    "a copy's cluster is fenced",
    { identity: SUPERSEDED, hasSeenLeader: false, phase: "fenced" },
    "archive superseded with offer",
  ],
  ["a copy's cluster is sealed", { ...AFTER_SEAL, identity: SUPERSEDED, hasSeenLeader: false }, "archive superseded"],
  ["the bucket is not mounted", { ...OTHER_LEDGER, ...NO_LEDGER, identity: OTHER_MEMBER }, "wait otherLedger"],
  ["an empty directory was used with another ledger", OTHER_LEDGER, "wait otherLedger"],
  ["an operator replaces a lost ledger", { ...ABANDONED_LEDGER, ...NO_LEDGER }, "claim lostLedger"],
  ["an empty directory's ledger is abandoned", ABANDONED_LEDGER, "switchLedger"],
  ["a member's ledger is abandoned", { ...ABANDONED_LEDGER, identity: OTHER_MEMBER }, "archive otherLedger"],
  ["a joining node's ledger is abandoned", { ...ABANDONED_LEDGER, identity: JOINING }, "discard otherLedger"],
  ["another process has run on the directory", { identity: MEMBER, run: "changed" }, "retry"],
  ["the member has a later run", { identity: MEMBER, run: "superseded" }, "supersede"],
  ["there is no cluster to restore", { ...RESTORING, ...NO_LEDGER }, "wait nothingToRestore"],
  ["the cluster to restore is running", RESTORING, "wait runningBeforeRestore"],
  ["the cluster to restore has stopped", { ...RESTORING, ...AFTER_SEAL }, "prepare"],
  ["an empty directory finds a fence", { phase: "fenced" }, "wait fenced"],
  ["an empty directory finds an empty ledger", NO_LEDGER, "prepare"],
  ["an empty directory finds a seal", AFTER_SEAL, "prepare"],
  ["an empty directory finds a running cluster", {}, "open"],
  ["an empty directory finds a vanished cluster", { phase: "vanished" }, "open"],
  ["the cluster being joined is sealed", { ...AFTER_SEAL, identity: JOINING, hasOpenedNode: true }, "discard nothingToJoin"],
  ["an earlier process began to join", { identity: JOINING }, "discard staleJoin"],
  ["this process began to join", { identity: JOINING, hasOpenedNode: true }, "open"],
  ["the member was removed", { identity: REMOVED }, "discard removed"],
  ["the sealed backup is complete", { ...SEALER, isBackupComplete: true }, "discardAndPrepare backedUp"],
  ["another member has sealed", { ...SEALER, hasSealed: false }, "discardAndPrepare sealedByOther"],
  ["the sealed backup is incomplete", SEALER, "repair"],
  ["a repair has not helped", { ...SEALER, hasRepairedRecently: true }, "wait repairDidNotHelp"],
  ["the member that sealed has no backup settings", { ...SEALER, hasBackup: false }, "wait sealedWithoutBackup"],
  ["its sealed cluster is abandoned", { ...SEALER, hasBackup: false, abandonCluster: "newest" }, "archive sealedWithoutBackup"],
  ["a member finds a fence", { identity: MEMBER, phase: "fenced" }, "archive fenced with offer"],
  ["a claimant's cluster was fenced before it ran", { identity: CLAIMANT, phase: "replaceable" }, "archive fenced"],
  ["a member's cluster has vanished", { identity: MEMBER, phase: "vanished" }, "open"],
  ["a claimant reads its own claim", { identity: CLAIMANT }, "open"],
  ["a prepared directory finds a seal", { ...AFTER_SEAL, identity: PREPARED }, "claim prepared"],
  ["the bucket has just failed over", { ...AFTER_SEAL, identity: PREPARED, mayHaveLostClaim: true }, "wait failover"],
  ["another replica has won the claim", { identity: PREPARED }, "discard preparedInVain"],
  ["a preparation was interrupted", { ...AFTER_SEAL, identity: HALF_PREPARED }, "discard preparedInVain"],
  ["restoreTo was removed after preparing", { ...AFTER_SEAL, identity: PREPARED_FOR_TIME }, "discard preparedInVain"],
  ["an older generation was sealed", { ...FOREIGN, olderGeneration: "sealed" }, "discard succeeded"],
  ["an older generation was abandoned", { ...FOREIGN, olderGeneration: "unsealed" }, "archive abandoned"],
  ["a cluster starts to use discovery", { ...FOREIGN, ...NO_LEDGER }, "claim adopted"],
  ["a restore replaces a cluster", { ...FOREIGN, ...AFTER_SEAL, identity: RESTORED, abandonCluster: "newest" }, "claim adopted"],
  ["the cluster to replace is running", { ...FOREIGN, abandonCluster: "newest" }, "wait abandonedButNotFenced"],
  ["the directory belongs to another deployment", FOREIGN, "fail otherCluster"],
  ["the directory was created for a bootstrap list", { ...FOREIGN, identity: UNFORMED }, "fail unformedCluster"],
];

for (const [situation, observed, action] of ROWS) {
  test(`if ${situation}, the action is: ${action}`, () => {
    assert.equal(describe(nextAction({ ...DEFAULTS, phase: "running", run: "latest", ...observed })), action);
  });
}

const BOOLEANS = [false, true];

/** Returns every combination of the fields' values. */
function combine<T>(values: { readonly [Field in keyof T]: readonly T[Field][] }): T[] {
  let combinations: object[] = [{}];
  for (const [field, options] of Object.entries<readonly unknown[]>(values))
    combinations = combinations.flatMap((partial) => options.map((value) => ({ ...partial, [field]: value })));
  return combinations as T[];
}

const IDENTITIES = [JOINING, UNFORMED, MEMBER, OTHER_MEMBER, PREPARED, CLAIMANT, HALF_PREPARED, RESTORED, PREPARED_FOR_TIME]
  .flatMap((identity) => [identity, { ...identity, removedFrom: [] }])
  .flatMap((identity) => [identity, { ...identity, superseded: "a copy" }]);

/** Returns every result that a read can have. */
function resultsOf(what: Read, { newest, identity, restoreToMs }: Observations): readonly Partial<Observations>[] {
  const phase: NonNullable<Facts["phase"]>[] =
    newest === UNSEALED ? ["running", "vanished", "fenced", "replaceable"] : ["replaceable"];
  const isResumed = newest === UNSEALED && identity?.clusterId === newest.clusterId;
  switch (what) {
    case "leader":
      return combine({ phase, hasSeenLeader: BOOLEANS });
    case "phaseAndRun":
      return combine({ phase, run: isResumed ? (["latest", "superseded", "changed"] as const) : (["latest"] as const) });
    case "hasExpectedCluster":
      return combine({ hasExpectedCluster: newest === undefined ? [false] : BOOLEANS });
    case "hasSearchedRestores":
      return combine({ hasSearchedRestores: [true], restoreToMs: [restoreToMs, undefined] });
    case "olderGeneration":
      return combine({ olderGeneration: newest === undefined ? (["none"] as const) : (["none", "sealed", "unsealed"] as const) });
    case "isBackupComplete":
      return combine({ isBackupComplete: BOOLEANS });
    case "hasSealed":
      return combine({ hasSealed: BOOLEANS });
  }
}

interface Outcome {
  readonly observed: Observations;
  readonly action: Action;
  readonly reads: readonly Read[];
}

function explore(observed: Observations, reads: readonly Read[] = []): Outcome[] {
  const action = nextAction(observed);
  if (action.kind !== "read") return [{ observed, action, reads }];
  assert.ok(!reads.includes(action.what), `${action.what} is read twice`);
  return resultsOf(action.what, observed).flatMap((facts) => explore({ ...observed, ...facts }, [...reads, action.what]));
}

const OUTCOMES = combine<Observations>({
  identity: [undefined, ...IDENTITIES],
  recordedCluster: [undefined, "newest", "other"],
  newest: [undefined, UNSEALED, SEALED],
  abandonCluster: [undefined, "newest", "other"],
  restoreToMs: [undefined, RESTORE_TO_MS],
  hasBackup: BOOLEANS,
  hasOpenedNode: BOOLEANS,
  mayHaveLostClaim: BOOLEANS,
  hasRepairedRecently: BOOLEANS,
}).flatMap((observed) => explore(observed));

function assertAlways(kinds: readonly Action["kind"][], holds: (observed: Observations) => boolean): void {
  const outcomes = OUTCOMES.filter(({ action }) => kinds.includes(action.kind));
  assert.ok(outcomes.length > 0);
  assert.equal(
    outcomes.find(({ observed }) => !holds(observed)),
    undefined,
  );
}

const DISCARDS = ["discard", "discardAndPrepare"] as const;

test("the rows above cover every action and reason", () => {
  assert.deepEqual(new Set(OUTCOMES.map(({ action }) => describe(action))), new Set(ROWS.map(([, , action]) => action)));
});

test("a directory that may have the only copy of an acknowledged write is never discarded", () => {
  assertAlways(DISCARDS, ({ identity, newest, olderGeneration, isBackupComplete, hasSealed }) => {
    if (identity?.phase !== "active") return identity !== undefined;
    if (identity.superseded !== undefined) return false;
    if (identity.clusterId !== newest?.clusterId) return olderGeneration === "sealed";
    return identity.removedFrom !== undefined || (newest === SEALED && (isBackupComplete === true || hasSealed === false));
  });
});

test("no observation makes the last check before a discard fail", () => {
  for (const { observed, action } of OUTCOMES)
    if (action.kind === "discard" || action.kind === "discardAndPrepare") assertSafeToDiscard(observed.identity!, observed);
});

test("the last check rejects the discard of any member that is resumed, repaired or kept waiting for its backup", () => {
  const needed = new Set(["open", "repair", "wait repairDidNotHelp", "wait sealedWithoutBackup", "wait supersededWithoutLeader"]);
  const outcomes = OUTCOMES.filter(
    ({ observed, action }) => observed.identity?.phase === "active" && needed.has(describe(action)),
  );
  assert.ok(outcomes.length > 0);
  for (const { observed } of outcomes) assert.throws(() => assertSafeToDiscard(observed.identity!, observed), /invariant/);
});

test("a generation is prepared or claimed only once the newest cluster has ended", () => {
  assertAlways(["prepare", "discardAndPrepare", "claim"], ({ newest, phase }) => {
    return newest !== UNSEALED || phase === "fenced" || phase === "replaceable";
  });
});

test("a directory that was used with another ledger changes only at an operator's request", () => {
  assertAlways([...DISCARDS, "archive", "open", "prepare", "claim", "switchLedger"], (observed) => {
    return observed.hasExpectedCluster !== false || observed.abandonCluster === observed.recordedCluster;
  });
});

test("a node runs only in the newest cluster, and never on a copy or a removed member", () => {
  assertAlways(["open", "repair"], ({ identity, newest, run }) => {
    const isOfNewest = identity === undefined || identity.phase === "joining" || identity.clusterId === newest?.clusterId;
    return (
      newest !== undefined && isOfNewest && run === "latest" && (identity?.superseded ?? identity?.removedFrom) === undefined
    );
  });
});

test("a restart or a join reads nothing but the phase and the run", () => {
  for (const identity of [MEMBER, undefined]) {
    const outcomes = explore({ ...DEFAULTS, identity, recordedCluster: identity?.clusterId });
    assert.deepEqual(new Set(outcomes.flatMap(({ reads }) => reads)), new Set(["phaseAndRun"]));
  }
});

test("without a ledger, only an operator starts a cluster, and a member is discarded only after its removal", () => {
  const combinations = combine({ identity: [undefined, ...IDENTITIES], hasOpenedNode: BOOLEANS, hasBootstrapRequest: BOOLEANS });
  for (const observed of combinations) {
    const { identity, hasBootstrapRequest } = observed;
    const { kind } = nextActionWithoutLedger(observed);
    assert.equal(kind === "prepare", identity === undefined && hasBootstrapRequest);
    assert.equal(kind === "archive", identity?.superseded !== undefined);
    if (kind !== "discard") continue;
    assert.ok(identity!.clusterId === "" || identity!.removedFrom !== undefined);
    assertSafeToDiscard(identity!, {});
  }
});

test("without a ledger, a joining node starts over after a restart or a bootstrap request", () => {
  const observed = { identity: JOINING, hasOpenedNode: true, hasBootstrapRequest: false };
  assert.deepEqual(nextActionWithoutLedger(observed), { kind: "open" });
  assert.deepEqual(nextActionWithoutLedger({ ...observed, hasOpenedNode: false }), { kind: "discard", reason: "staleJoin" });
  const requested = { ...observed, hasBootstrapRequest: true };
  assert.deepEqual(nextActionWithoutLedger(requested), { kind: "discard", reason: "bootstrapRequested" });
});
