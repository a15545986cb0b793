/** Two ends of a stream, connected by a network that a generator controls. */
import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { decodeInterval } from "./channel-frames.ts";
import { PeerStream } from "./peer-stream.ts";
import { countMessages } from "../../../protocol/channel-batch.ts";

function createEnd(firstId: number): { stream: PeerStream; sent: Buffer[]; events: (number | "reset")[] } {
  const [sent, events]: [Buffer[], (number | "reset")[]] = [[], []];
  const stream = new PeerStream({
    newId: () => firstId++,
    send: (frame) => sent.push(Buffer.concat(frame)) > 0,
    onOpen: () => {},
    onRecord: ({ id, body }) => events.push(body.every((byte) => byte === id % 256) ? id : Number.NaN),
    onReset: () => events.push("reset"),
  });
  return { stream, sent, events };
}

const STEPS = ["write", "write", "deliver", "deliver", "deliver", "deliver", "drop", "replay", "reset", "tick"] as const;
const steps = fc.array(fc.tuple(fc.constantFrom(...STEPS), fc.nat(1), fc.nat(9_000)), { maxLength: 200, size: "max" });

/** Runs the steps, then lets the network deliver everything. Returns the ends, and the IDs that each has written. */
function run(script: readonly (readonly [(typeof STEPS)[number], number, number])[], damage?: (frame: Buffer) => Buffer) {
  const ends = [createEnd(1), createEnd(1_000_000)];
  const [written, history]: [number[][], Buffer[][]] = [
    [[], []],
    [[], []],
  ];
  const step = (kind: (typeof STEPS)[number], side: number, size: number): void => {
    const [{ stream, sent }, peer] = [ends[side]!, ends[1 - side]!];
    if (kind === "write" && stream.isOpen) {
      const id = written[side]!.push(written[side]!.length + 1);
      stream.write({ type: 1, id, sequence: 0, body: Buffer.alloc(size, id % 256) });
    } else if (kind === "reset" || kind === "tick") stream[kind]();
    const frame =
      kind === "replay" ? history[side]!.at(-1 - (size % 10)) : kind === "deliver" || kind === "drop" ? sent.shift() : undefined;
    if (frame !== undefined) history[side]!.push(frame);
    if (frame !== undefined && kind !== "drop") peer.stream.onFrame(size % 4 === 1 ? (damage?.(frame) ?? frame) : frame, 0);
    for (const end of ends) end.stream.flush(0, size % 2 === 0);
  };
  const drain = (): void => {
    for (const side of [0, 1]) step("tick", side, 0);
    for (let rounds = 0; ends.some(({ sent }) => sent.length > 0); rounds++) {
      assert.ok(rounds < 2_000, "the ends never agree");
      for (const side of [0, 1]) step("deliver", side, 0);
    }
  };
  drain();
  for (const each of script) step(...each);
  drain();
  return { ends, written };
}

/**
 * @guarantee channels
 *
 * A channel delivers in order and at most once, and reports every loss.
 */
test("whatever happens to frames, records arrive intact and in order, or the receiver sees a reset", async () => {
  await fc.assert(
    fc.property(steps, (script) => {
      const { ends, written } = run(script);
      for (const [side, { stream, events }] of ends.entries()) {
        assert.ok(stream.isOpen && !stream.isSending);
        let [last, hasReset] = [0, false];
        for (const event of [...events, written[1 - side]!.length + 1]) {
          if (event !== "reset") assert.ok(hasReset ? event > last : event === last + 1, events.join());
          [last, hasReset] = event === "reset" ? [last, true] : [event, false];
        }
      }
    }),
    { seed: 1, numRuns: 300 },
  );
});

test("damaged frames and records throw nothing", async () => {
  await fc.assert(
    fc.property(steps, fc.nat(60), fc.uint8Array({ maxLength: 24 }), (script, at, junk) => {
      run(script, (frame) => Buffer.concat([frame.subarray(0, at), junk, frame.subarray(at + junk.length)]));
      decodeInterval(junk);
      assert.ok(countMessages(junk) <= junk.length / 4);
    }),
    { seed: 1, numRuns: 200 },
  );
});
