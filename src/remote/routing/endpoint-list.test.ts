import assert from "node:assert/strict";
import { test } from "node:test";
import { EndpointList } from "./endpoint-list.ts";

test("a discovered address is used only if it is as secure as the most secure given one, and can reach a member", () => {
  const acceptedAddresses = (endpoints: readonly string[], hasCredentials: boolean): readonly string[] => {
    const addresses = new EndpointList(endpoints, hasCredentials);
    addresses.setDiscovered(["http://b:1", "https://b:1", "http://localhost:1", "http://0.0.0.0:1", "unix:/b", "nonsense"]);
    assert.deepEqual(addresses.all.slice(0, endpoints.length), endpoints);
    return addresses.all.slice(endpoints.length);
  };
  assert.deepEqual(acceptedAddresses(["http://a:1"], true), ["http://b:1", "https://b:1"]);
  assert.deepEqual(acceptedAddresses(["http://a:1", "https://a:2"], false), ["https://b:1"]);
  assert.deepEqual(acceptedAddresses(["http://127.0.0.1:1"], false), ["http://b:1", "https://b:1", "http://localhost:1"]);
  assert.deepEqual(acceptedAddresses(["unix:/a"], true), ["https://b:1"]);
});
