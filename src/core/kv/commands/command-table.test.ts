import assert from "node:assert/strict";
import { test } from "node:test";
import * as header from "./command-header.ts";
import { FEATURE_LEVEL } from "../../feature-levels.ts";
import { checkCommand, declarationOf } from "./command-table.ts";
import type { CommandSet } from "../declarations/command-set.ts";
import { FEATURE_REJECTIONS, REJECTION_CODES } from "../rejections.ts";
import { COMMAND_SETS } from "../../../features/commands.ts";

const commandSets = Object.values(COMMAND_SETS) as CommandSet[];
const OPCODES = [
  ...Object.entries(header).flatMap(([name, value]) => (name.startsWith("OP_") ? [value as number] : [])),
  ...commandSets.map(({ opcode }) => opcode),
];

test("exactly the declared opcodes pass validation, and each has a name of its own", () => {
  const shape = { flags: 0, length: 20, keyBytes: 0, valueBytes: 0, expectedBytes: 0, ttlMs: 0, lease: undefined };
  for (let op = 0; op < 256; op++)
    assert.equal(checkCommand({ ...shape, op }, FEATURE_LEVEL) !== "unsupported", OPCODES.includes(op), `opcode ${op}`);
  assert.equal(new Set(OPCODES.map((op) => declarationOf(op)!.name)).size, OPCODES.length);
});

test("every command has a level that this build supports, and one that grows the store is audited and rate limited", () => {
  const records = commandSets.flatMap(({ opcode, declarations }) => declarations.map(({ code }) => declarationOf(opcode, code)!));
  for (const { featureLevel, growth, audit, countsTowardRate } of [...OPCODES.map((op) => declarationOf(op)!), ...records]) {
    assert.ok(featureLevel >= 1 && featureLevel <= FEATURE_LEVEL, audit.operation);
    if (growth !== "none") assert.ok(audit.isRoutine !== true && countsTowardRate !== false, audit.operation);
  }
});

test("a command audits only fields that it has", () => {
  for (const { audit, layout } of commandSets.flatMap(({ declarations }) => declarations))
    for (const field of Object.keys(audit.fields ?? {})) assert.ok(field in layout, `${audit.operation}.${field}`);
});

test("every rejection is encoded as the number that it declares", () => {
  for (const [code, { number }] of FEATURE_REJECTIONS) assert.equal(REJECTION_CODES[number - 1], code);
  assert.equal(new Set(REJECTION_CODES).size, REJECTION_CODES.length);
});
