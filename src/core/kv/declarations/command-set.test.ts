import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { ByteReader } from "../../byte-reader.ts";
import { ByteWriter } from "../../bytes.ts";
import { CommandBatch } from "../commands/command.ts";
import { CommandSet, type RecordDeclaration, type CommandSetDeclaration, type RecordCommand } from "./command-set.ts";
import { bytesField, integerField, type Codec } from "./layout.ts";
import { COMMAND_SETS } from "../../../features/commands.ts";

type Note = { readonly kind: "note"; readonly text: Uint8Array; readonly count: number };

const NOTE: RecordDeclaration<Note, boolean> = {
  code: 7,
  featureLevel: 2,
  layout: { text: bytesField(1, 3), count: integerField(0, 9) },
  result: ({ succeeded }) => succeeded,
  permissions: "write",
  audit: { operation: "Note" },
  growth: "record",
  countsTowardRate: true,
};
const COMMAND_SET = { opcode: 99, name: "note", noun: "notebook", overheadBytes: 0, rejections: {} };
const notes = new CommandSet<Note, { note: boolean }>({ ...COMMAND_SET, commands: { note: NOTE } }, {});

test("a command is its code and its fields, which must be in range and complete", () => {
  const note = { kind: "note", text: Uint8Array.of(97), count: 2 } as const;
  const bytes = notes.pack(note).slice();
  assert.equal(Buffer.from(bytes).toString("hex"), ["07", "0100000061", "0000000000000040"].join(""));
  assert.deepEqual(notes.read(bytes, 2), note);
  for (const invalid of [bytes.subarray(0, -1), Uint8Array.of(...bytes, 0), bytes.with(0, 6), new Uint8Array(0)])
    assert.equal(notes.read(invalid, 2), undefined);
  for (const fields of [{ text: new Uint8Array(0) }, { text: new Uint8Array(4) }, { count: 10 }, { count: 0.5 }, { count: NaN }])
    assert.equal(notes.read(notes.pack({ ...note, ...fields }), 2), undefined);
});

test("below its feature level, a command can be neither sent nor decoded", () => {
  const note = { kind: "note", text: Uint8Array.of(97), count: 2 } as const;
  assert.equal(notes.read(notes.pack(note), 1), undefined);
  assert.throws(() => new CommandBatch().record(notes, Uint8Array.of(1), note), { message: /unsupported/ });
});

test("omitting a command, a part of its declaration or a field of its layout does not compile", () => {
  const { audit, ...withoutAudit } = NOTE;
  const incomplete: CommandSetDeclaration<Note, { note: boolean }>["commands"][] = [
    // @ts-expect-error -- the command is missing
    {},
    // @ts-expect-error -- `audit` is missing
    { note: withoutAudit },
    // @ts-expect-error -- `count` is missing
    { note: { ...withoutAudit, audit, layout: { text: NOTE.layout.text } } },
  ];
  assert.throws(
    () => new CommandSet({ ...COMMAND_SET, commands: { note: NOTE, twin: NOTE, ...incomplete[0] } as never }, {}),
    /same code/,
  );
});

/** Mostly what a field could be, so that many inputs are valid. */
const PARTS = ["", "00", "01", "00000000", "01000000", "0100000061", "020000000062", "000000000000f03f", "0000000000000000"];

test("the generated codecs read and write what their layouts do", async () => {
  for (const commandSet of Object.values(COMMAND_SETS) as CommandSet[]) {
    const interpreted = new CommandSet(commandSet.declaration as CommandSetDeclaration<RecordCommand, never>, {});
    for (const { code, layout } of commandSet.declarations.filter(({ isHot }) => isHot)) {
      let decoded = 0;
      const compare = (hex: string): void => {
        const bytes = Uint8Array.of(code, ...Buffer.from(hex, "hex"));
        const command = commandSet.read(bytes);
        assert.deepEqual(command, interpreted.read(bytes));
        if (command === undefined) return;
        assert.deepEqual(commandSet.pack(command), bytes);
        decoded++;
      };
      await fc.assert(fc.property(encodingsOf(layout), compare), { numRuns: 400 });
      assert.ok(decoded > 0, `${commandSet.declaration.name} ${code}`);
    }
  }
});

/** Each field gets bytes that it accepts by itself, and a list gets no item or one. */
function encodingsOf(layout: object): fc.Arbitrary<string> {
  const fields = Object.values(layout) as (Codec<unknown> & { readonly layout?: object })[];
  const parts = fields.map((field): fc.Arbitrary<string | undefined> => {
    if (field.layout !== undefined)
      return fc.oneof(
        fc.constant("00000000"),
        encodingsOf(field.layout).map((hex) => `01000000${hex}`),
      );
    const accepted = PARTS.filter((hex) => isAccepted(field, hex));
    return fc.constantFrom(...accepted, ...(field.optional === undefined ? [] : [undefined, ...accepted.map(() => undefined)]));
  });
  return fc.tuple(...parts).map((chosen) => {
    const optional = chosen.filter((_, at) => fields[at]!.optional !== undefined);
    const writer = new ByteWriter();
    if (optional.length > 0) writer.varint(optional.reduce((bits, hex, at) => (hex === undefined ? bits : bits | (1 << at)), 0));
    return Buffer.from(writer.written()).toString("hex") + chosen.join("");
  });
}

function isAccepted(field: Codec<unknown>, hex: string): boolean {
  const reader = new ByteReader().open(Buffer.from(hex, "hex"));
  field.read(reader);
  return reader.close();
}
