import assert from "node:assert/strict";
import { test } from "node:test";
import { parseHosts, PeerResolver } from "./peer-resolver.ts";
import { ManualClock } from "./test/manual-clock.ts";

type LookupCallback = (addresses: readonly string[], problem: string | undefined) => void;

function createNameServer(): {
  readonly queries: string[];
  readonly callbacks: LookupCallback[];
  readonly ask: (name: string, callback: LookupCallback) => void;
} {
  const queries: string[] = [];
  const callbacks: LookupCallback[] = [];
  return {
    queries,
    callbacks,
    ask: (name, callback) => {
      queries.push(name);
      callbacks.push(callback);
    },
  };
}

test("IP addresses, localhost and the hosts file need no DNS server", () => {
  const server = createNameServer();
  const resolver = new PeerResolver({
    clock: new ManualClock(),
    query: server.ask,
    readHosts: () => "10.0.0.1 db-1 db # the first\n::2 DB-1\nnonsense x\n",
  });
  for (const host of ["10.1.1.1", "::1", "localhost", "db-1", "db"]) resolver.retain(host);
  assert.deepEqual(resolver.addresses("10.1.1.1"), ["10.1.1.1"]);
  assert.deepEqual(resolver.addresses("::1"), ["::1"]);
  assert.deepEqual(resolver.addresses("localhost"), ["127.0.0.1"]);
  assert.deepEqual(resolver.addresses("db-1"), ["10.0.0.1", "::2"]);
  assert.deepEqual(resolver.addresses("db"), ["10.0.0.1"]);
  assert.deepEqual(server.queries, []);
});

test("the hosts file is reread when a name is requested, even if the name was added or removed", () => {
  const clock = new ManualClock();
  let hosts = "";
  let served: readonly string[] = [];
  const resolver = new PeerResolver({ clock, query: (_name, callback) => callback(served, undefined), readHosts: () => hosts });
  const addressesWith = (text: string): readonly string[] => {
    hosts = text;
    resolver.refresh("db");
    clock.advance(500);
    return resolver.addresses("db");
  };
  resolver.retain("db");
  clock.advance(20_000);
  assert.deepEqual(addressesWith("10.0.0.1 db"), ["10.0.0.1"]);
  assert.deepEqual(addressesWith("10.0.0.2 db"), ["10.0.0.2"]);
  served = ["10.0.0.3"];
  assert.deepEqual(addressesWith(""), served);
});

test("a name is resolved when retained, refreshed in the background, and forgotten when released", () => {
  const clock = new ManualClock();
  const server = createNameServer();
  const resolver = new PeerResolver({ clock, query: server.ask });
  const changes: string[] = [];
  resolver.onChange((host) => changes.push(host));
  resolver.retain("a.test");
  resolver.retain("a.test");
  assert.deepEqual(server.queries, ["a.test"]);
  assert.deepEqual(resolver.addresses("a.test"), []);
  server.callbacks[0]?.(["10.0.0.2", "10.0.0.1", "10.0.0.1", "not-an-address"], undefined);
  assert.deepEqual(resolver.addresses("a.test"), ["10.0.0.1", "10.0.0.2"]);
  assert.equal(resolver.problem("a.test"), undefined);
  clock.advance(29_999);
  assert.equal(server.queries.length, 1);
  clock.advance(1);
  assert.equal(server.queries.length, 2);
  server.callbacks[1]?.(["10.0.0.2", "10.0.0.1"], undefined);
  assert.deepEqual(changes, ["a.test"], "reordering the addresses is not a change");
  resolver.release("a.test");
  assert.equal(clock.pendingTimers, 1);
  resolver.release("a.test");
  assert.equal(clock.pendingTimers, 0);
  assert.deepEqual(resolver.addresses("a.test"), []);
});

test("a failed lookup keeps the addresses, reports the reason, and is retried with backoff", () => {
  const clock = new ManualClock();
  const server = createNameServer();
  const resolver = new PeerResolver({ clock, query: server.ask });
  resolver.retain("a.test");
  server.callbacks[0]?.(["10.0.0.1"], undefined);
  clock.advance(30_000);
  server.callbacks[1]?.([], "ETIMEOUT");
  assert.deepEqual(resolver.addresses("a.test"), ["10.0.0.1"]);
  assert.equal(resolver.problem("a.test"), "ETIMEOUT");
  for (const waitMs of [500, 1000, 2000, 4000, 8000, 16_000, 30_000, 30_000]) {
    const before = server.queries.length;
    clock.advance(waitMs - 1);
    assert.equal(server.queries.length, before);
    clock.advance(1);
    assert.equal(server.queries.length, before + 1);
    server.callbacks.at(-1)?.([], "ETIMEOUT");
  }
  clock.advance(30_000);
  server.callbacks.at(-1)?.(["10.0.0.9"], undefined);
  assert.deepEqual(resolver.addresses("a.test"), ["10.0.0.9"]);
  assert.equal(resolver.problem("a.test"), undefined);
});

test("a name is resolved again on request, at most once every half second", () => {
  const clock = new ManualClock();
  const server = createNameServer();
  const resolver = new PeerResolver({ clock, query: server.ask });
  resolver.refresh("a.test");
  resolver.retain("a.test");
  resolver.refresh("a.test");
  server.callbacks[0]?.(["10.0.0.1"], undefined);
  for (let i = 0; i < 3; i++) resolver.refresh("a.test");
  clock.advance(499);
  assert.equal(server.queries.length, 1);
  clock.advance(1);
  assert.equal(server.queries.length, 2);
  server.callbacks[1]?.(["10.0.0.1"], undefined);
  clock.advance(10_000);
  resolver.refresh("a.test");
  clock.advance(0);
  assert.equal(server.queries.length, 3);
  resolver.close();
  assert.equal(clock.pendingTimers, 0);
});

test("search domains are tried after the name itself", () => {
  const server = createNameServer();
  const resolver = new PeerResolver({ clock: new ManualClock(), query: server.ask, searchDomains: ["one.test", "two.test"] });
  resolver.retain("db");
  server.callbacks[0]?.([], "ENOTFOUND");
  server.callbacks[1]?.([], "ENOTFOUND");
  server.callbacks[2]?.(["10.0.0.1"], undefined);
  assert.deepEqual(server.queries, ["db", "db.one.test", "db.two.test"]);
  assert.deepEqual(resolver.addresses("db"), ["10.0.0.1"]);
});

test("a response after close() or release() is ignored", () => {
  const clock = new ManualClock();
  const server = createNameServer();
  const resolver = new PeerResolver({ clock, query: server.ask });
  resolver.retain("a.test");
  resolver.release("a.test");
  server.callbacks[0]?.(["10.0.0.1"], undefined);
  resolver.retain("b.test");
  resolver.close();
  server.callbacks[1]?.(["10.0.0.1"], undefined);
  resolver.retain("c.test");
  assert.deepEqual(resolver.addresses("a.test"), []);
  assert.deepEqual(resolver.addresses("b.test"), []);
  assert.equal(server.queries.length, 2);
  assert.equal(clock.pendingTimers, 0);
});

test("a hosts file with any content is parsed without an error", () => {
  assert.deepEqual(
    [...parseHosts("\r\n#\n 127.0.0.1\tlocalhost  LOCALHOST \r\nfe80::1%lo x\n1.2.3 y\n")],
    [
      ["localhost", ["127.0.0.1"]],
      ["x", ["fe80::1%lo"]],
    ],
  );
});
