import assert from "node:assert/strict";
import { test } from "node:test";
import { parseTime } from "./time-text.ts";

const NOW = Date.UTC(2026, 2, 1, 14);

test("relative times, ISO 8601 and dates are parsed", () => {
  const cases: readonly (readonly [Date | string, number])[] = [
    ["now", NOW],
    ["10 minutes ago", NOW - 600_000],
    ["An hour ago", NOW - 3_600_000],
    ["1h30m ago", NOW - 5_400_000],
    ["1 day 2.5 secs ago", NOW - 86_402_500],
    ["250ms ago", NOW - 250],
    ["2026-03-01T14:00:00.5Z", NOW + 500],
    ["2026-03-01 15:30 +01:30", NOW],
    ["2026-03-01T09:00:00-0500", NOW],
    ["2026-03-01 14:02", new Date(2026, 2, 1, 14, 2).getTime()],
    ["2026-03-01", new Date(2026, 2, 1).getTime()],
    [new Date(NOW), NOW],
  ];
  for (const [time, expected] of cases) assert.equal(parseTime(time, "to", NOW), expected, String(time));
});

test("an ambiguous or impossible time is rejected", () => {
  const texts = [
    "",
    "ago",
    "10",
    "10 minutes",
    "1 month ago",
    "-5m ago",
    "03/01/2026",
    "2026-02-30",
    "2026-03-01T25:00Z",
    "9999 weeks ago",
  ];
  for (const time of [...texts, new Date(Number.NaN), NOW, undefined])
    assert.throws(() => parseTime(time, "--to", NOW), { code: "INVALID_ARGUMENT", message: /^--to: must be a time such as/ });
});
