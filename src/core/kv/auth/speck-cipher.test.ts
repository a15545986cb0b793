import assert from "node:assert/strict";
import { test } from "node:test";
import { AuthStore } from "./auth-store.ts";
import { SpeckCipher } from "./speck-cipher.ts";

test("the cipher matches the published test vector of Speck64/128", () => {
  const cipher = new SpeckCipher("1b1a1918131211100b0a090803020100");
  assert.deepEqual(cipher.encrypt(0x3b72_6574, 0x7475_432d), { high: 0x8c6f_a548, low: 0x454e_028b });
  assert.deepEqual(cipher.decrypt(0x8c6f_a548, 0x454e_028b), { high: 0x3b72_6574, low: 0x7475_432d });
});

test("a restore replaces the key that hides lease ids, identically on every member", () => {
  const idAfter = (restores: number): unknown => {
    const authStore = new AuthStore();
    assert.ok(authStore.restore({ revision: 2, isEnabled: false, tokensFrom: 1, secret: "1b".repeat(16) }));
    for (let i = 0; i < restores; i++) authStore.invalidateTokens(1);
    return authStore.leaseCipher!.encrypt(0, 1);
  };
  assert.deepEqual(idAfter(1), idAfter(1));
  assert.notDeepEqual(idAfter(1), idAfter(0));
});
