import assert from "node:assert/strict";
import { test } from "node:test";
import { findForbiddenCall } from "./determinism-checker.ts";

test("a date that is given as a string, and the text of a template, do not read the clock", () => {
  const commands = [
    () => new Date("2030-01-01"),
    (day: string) => new Date(`${day}T00:00Z`),
    (day: string) => `${day} needs a new Date, not ${day.concat("Date.now()")} or Math.random()`,
  ];
  for (const command of commands) assert.equal(findForbiddenCall(command), undefined, String(command));
});

test("a call is found beside a string, and in the placeholder of a template", () => {
  const commands = [() => ["at", new Date()], () => `it's ${Date.now()}, isn't it`, () => `https://host/${Math.random()}`];
  assert.deepEqual(commands.map(findForbiddenCall), ["new Date", "Date.now", "Math.random"]);
});
