import assert from "node:assert/strict";
import { test } from "node:test";
import { Speck } from "./speck.ts";

test("the cipher matches the published test vector of Speck64/128", () => {
  const cipher = new Speck("1b1a1918131211100b0a090803020100");
  assert.deepEqual(cipher.encrypt(0x3b72_6574, 0x7475_432d), { high: 0x8c6f_a548, low: 0x454e_028b });
});
