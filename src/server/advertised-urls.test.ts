import assert from "node:assert/strict";
import { test } from "node:test";
import { filterPublishableUrls, validateAdvertisedUrls, toReachableAddress } from "./advertised-urls.ts";

test("a wildcard address is replaced by this member's peer host", () => {
  assert.equal(toReachableAddress("0.0.0.0:2379", "10.0.0.1:2380"), "10.0.0.1:2379");
  assert.equal(toReachableAddress("[::]:2379", "[fd00::1]:2380"), "[fd00::1]:2379");
  assert.equal(toReachableAddress("10.0.0.9:2379", "10.0.0.1:2380"), "10.0.0.9:2379");
  assert.equal(toReachableAddress("0.0.0.0:2379", undefined), "0.0.0.0:2379");
});

test("wildcard addresses are not advertised to the cluster", () => {
  assert.deepEqual(filterPublishableUrls(["http://0.0.0.0:1", "http://[::]:2", "http://a:3", "https://[::1]:4"]), [
    "http://a:3",
    "https://[::1]:4",
  ]);
});

test("at most 16 URLs of 256 bytes can be advertised", () => {
  const expected = { code: "INVALID_ARGUMENT", details: { argument: "advertise" } };
  const isAdvertiseError = (error: unknown): boolean => {
    assert.equal((error as { code?: unknown }).code, expected.code);
    assert.equal((error as { details: { argument: string } }).details.argument, expected.details.argument);
    return true;
  };
  validateAdvertisedUrls(Array.from({ length: 16 }, (_, i) => `http://a:${i}`));
  validateAdvertisedUrls([`http://${"x".repeat(249)}`]);
  assert.throws(() => validateAdvertisedUrls(Array.from({ length: 17 }, (_, i) => `http://a:${i}`)), isAdvertiseError);
  for (const url of ["a", `http://${"x".repeat(250)}`, "http://a/b c", 7 as unknown as string])
    assert.throws(() => validateAdvertisedUrls([url]), isAdvertiseError);
});
