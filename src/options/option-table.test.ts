/** Tests the rows of the table of options, and what derives from them. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { describeNodeOptions } from "../sharing/node-options.ts";
import type { EngineOptions } from "./engine-options.ts";
import { spellOption } from "./option-names.ts";
import { defaultValue, groupOf, OPTION_ROWS, OPTIONS, optionValue, rowsIn, type OptionPath } from "./option-table.ts";
import { resolveOptions } from "./resolve-options.ts";

const hasScope = (option: string): boolean =>
  option !== "" && (OPTIONS[option as OptionPath].scope !== undefined || hasScope(groupOf(option)));

test("every option has a scope, and a default that passes its own check", () => {
  for (const [option, { type }] of OPTION_ROWS) {
    assert.ok(hasScope(option) || rowsIn(option).length > 0, option);
    const value = defaultValue({}, option);
    if (value !== undefined) type.check?.(value as never, option);
  }
});

test("an option is spelled for each interface", () => {
  const spell = (option: string): string =>
    (["option", "variable", "flag", "file"] as const).map((each) => spellOption(option, each)).join(" ");
  assert.equal(spell("closeTimeoutMs"), "closeTimeoutMs D_ENGINE_CLOSE_TIMEOUT --close-timeout close-timeout");
  assert.equal(spell("peer.joinKey"), "peer.joinKey D_ENGINE_PEER_JOIN_KEY --peer-join-key-file peer-join-key");
  assert.equal(spell("peer.tls"), "peer.tls D_ENGINE_PEER_TLS_CERT_FILE --peer-tls-cert-file peer-tls-cert-file");
  assert.equal(spell("thread"), "thread thread thread thread");
});

test("the defaults of timeouts follow each other", () => {
  const timing = (options: Partial<EngineOptions>): readonly number[] => {
    const { node, settings } = resolveOptions({ dataDir: "memory:", ...options });
    return [node.heartbeatMs, node.electionTimeoutMs, settings.timeoutMs, optionValue(options, "leaseTtlMs")];
  };
  assert.deepEqual(timing({}), [100, 1_000, 5_000, 10_000]);
  assert.deepEqual(timing({ electionTimeoutMs: 10_000 }), [100, 10_000, 30_000, 70_000]);
  assert.deepEqual(timing({ electionTimeoutMs: 150 }), [50, 150, 5_000, 10_000]);
  assert.deepEqual(timing({ heartbeatMs: 1_000 }), [1_000, 5_000, 15_000, 35_000]);
});

test("processes compare what an option means, not how it is written", () => {
  const describe = (options: Partial<EngineOptions>): unknown => describeNodeOptions({ dataDir: "data", ...options });
  assert.deepEqual(describe({ role: "voter", ifWiped: "fail", unsafeNoFsync: false, heartbeatMs: 100, timeoutMs: 1 }), {});
  assert.deepEqual(describe({ peer: { joinKey: "key\n" } }), describe({ peer: { joinKey: ["key"] } }));
  assert.deepEqual(describe({ peer: { listen: false } }), { "peer.listen": "false" });
});
