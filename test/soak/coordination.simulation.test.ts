/** The mutants for the distribution, semaphore and lock modes in the simulated day of features.simulation.test.ts. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { buildSimulator, type Edit } from "../simulation/mutants/mutant-bundle.ts";
import type { SoakGuarantee } from "../../src/features/test/soak-checker.ts";
import type { simulate } from "../../src/features/test/soak-simulation.ts";

const MUTANTS: readonly (Edit & { readonly name: string; readonly violates: SoakGuarantee })[] = [
  {
    /** @guarantee shared-ownership */
    name: "an item is released before it has stopped",
    violates: "item owner",
    file: "features/distributions/client/owned-item.ts",
    find: "stop(reason: string): void {",
    replace: "stop(reason: string): void { if (!this.isStopping) void this.#release().catch(() => {});",
  },
  {
    /** @guarantee shared-ownership */
    name: "the remainder of the items goes to nobody",
    violates: "item unowned",
    file: "features/distributions/client/assignment.ts",
    find: "...takers.slice(0, spare)",
    replace: "...takers.slice(0, spare - spare)",
  },
  {
    /** @guarantee shared-ownership */
    name: "a replica that lost its lease does not join again",
    violates: "item balance",
    file: "features/distributions/client/item-distributor.ts",
    find: "this.#tenure = undefined;",
    replace: "this.#tenure = undefined; await stopping.wait();",
  },
  {
    /** @guarantee shared-ownership */
    name: "a semaphore admits one holder too many",
    violates: "permits",
    file: "features/locks/client/candidate.ts",
    find: "this.keysAhead >= this.request.permits",
    replace: "this.keysAhead >= (this.request.permits === 1 ? 1 : this.request.permits + 1)",
  },
  {
    name: "a semaphore admits one waiter too many",
    violates: "permits",
    file: "features/locks/client/waiting.ts",
    find: "olderCount++;",
    replace: "olderCount += maxPermits > 1 && olderCount === 0 ? -0.5 : 1;",
  },
  {
    name: "a put does not count the holder of its lock",
    violates: "exclusion",
    file: "core/kv/machine/key-commands.ts",
    find: "context.data.table.count(siblingsOf(writer.key)) - 1",
    replace: "Math.max(0, context.data.table.count(siblingsOf(writer.key)) - 2)",
  },
  {
    /** @guarantee shared-ownership */
    name: "an exclusive lock ignores shared holders",
    violates: "exclusion",
    file: "features/locks/client/waiting.ts",
    find: "olderCount++;",
    replace: "if (!isShared) olderCount++;",
  },
  {
    /** @guarantee shared-ownership */
    name: "a lock over several names waits only for the first",
    violates: "exclusion",
    file: "features/locks/client/acquisition.ts",
    find: "for (const name of this.request.names) {",
    replace: "for (const name of this.request.names.slice(0, 1)) {",
  },
  {
    /** @guarantee shared-ownership */
    name: "a lock over several names is never released",
    violates: "lock progress",
    file: "features/locks/client/candidate.ts",
    find: "const success = names.map((name) => ({ delete:",
    replace: "if (names.length > 1) return new Promise(() => {});\n    const success = names.map((name) => ({ delete:",
  },
];

const SEEDS_MAX = 4;

for (const { name, violates, ...edit } of MUTANTS) {
  test(`the soak simulation detects that ${name}`, async (context) => {
    const built = await buildSimulator<typeof simulate>([edit], "src/features/test/soak-simulation.ts");
    context.after(() => built.close());
    for (let seed = 1; seed <= SEEDS_MAX; seed++) {
      const { violations } = await built.simulate({ seed, hours: 0.1, stopOn: violates });
      if (violations.some(({ guarantee }) => guarantee === violates)) return context.diagnostic(`detected by seed ${seed}`);
    }
    assert.fail(`not detected within ${SEEDS_MAX} seeds`);
  });
}
