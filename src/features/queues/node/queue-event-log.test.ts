import assert from "node:assert/strict";
import { test } from "node:test";
import { EMPTY_BYTES } from "../../../core/bytes.ts";
import { QUEUE_EVENTS_MAX } from "../limits.ts";
import { decodeEventPage, type EventPosition } from "../state/reads/queue-events.ts";
import { QueueEventLog } from "./queue-event-log.ts";

const MIB = 1 << 20;
const START: EventPosition = [5, 0xffff_ffff];

/** Appends three events per entry, and reads them back as QueueEvents does. */
class Member {
  readonly log = new QueueEventLog(START[0]);
  #events = 0;

  get appliedIndex(): number {
    return START[0] + Math.ceil(this.#events / 3);
  }

  append(queue: string, count: number, value: Uint8Array = EMPTY_BYTES): void {
    for (let i = 0; i < count; i++) {
      const number = this.#events++;
      this.log.append(queue, this.appliedIndex, { kind: "added", id: EMPTY_BYTES, from: undefined, number, value });
    }
  }

  readAll(queue: string, after: EventPosition = START): { readonly hasGap: boolean; readonly numbers: number[] } {
    const all = { hasGap: false, numbers: [] as number[] };
    while (!this.log.isCaughtUp(queue, after, this.appliedIndex)) {
      const page = decodeEventPage(this.log.read(queue, after, this.appliedIndex))!;
      all.hasGap ||= page.hasGap;
      all.numbers.push(...page.events.map(({ number }) => number));
      after = page.position;
    }
    return all;
  }
}

const range = (from: number, to: number): number[] => Array.from({ length: to - from }, (_, at) => from + at);

test("a reader gets each later event of its queue once and in order, over several pages", () => {
  const member = new Member();
  member.append("a", 300, new Uint8Array(10_000));
  member.append("b", 3);
  assert.deepEqual(member.readAll("a"), { hasGap: false, numbers: range(0, 300) });
  assert.deepEqual(member.readAll("a", [7, 0]), { hasGap: false, numbers: range(4, 300) });
  assert.deepEqual(member.readAll("b"), { hasGap: false, numbers: range(300, 303) });
  assert.deepEqual(member.readAll("c"), { hasGap: false, numbers: [] });
});

test("a queue keeps its newest events, and a reader that has missed some is told", () => {
  const member = new Member();
  member.append("q", 3 * QUEUE_EVENTS_MAX);
  const { hasGap, numbers } = member.readAll("q");
  assert.ok(hasGap && numbers.length >= QUEUE_EVENTS_MAX && numbers.length <= QUEUE_EVENTS_MAX + 200, String(numbers.length));
  assert.equal(numbers.at(-1), 3 * QUEUE_EVENTS_MAX - 1);
});

test("a position from before the member's start, or from before a restore, is a gap", () => {
  const member = new Member();
  member.append("q", 3);
  assert.deepEqual(member.readAll("q", [4, 0]), { hasGap: true, numbers: [0, 1, 2] });
  assert.equal(member.readAll("q", [900, 0]).hasGap, true);
});

test("large events and many queues stay within the limits, at the expense of the largest and the least active", () => {
  const member = new Member();
  member.append("idle", 3);
  member.append("large", 60, new Uint8Array(MIB));
  assert.equal(member.readAll("large").numbers.length, 15);
  assert.deepEqual(member.readAll("idle"), { hasGap: false, numbers: [0, 1, 2] });

  for (let queue = 0; queue < 1_000; queue++) member.append(String(queue), 3);
  assert.deepEqual(member.readAll("idle"), { hasGap: true, numbers: [] });
  assert.equal(member.readAll("999").numbers.length, 3);
});
