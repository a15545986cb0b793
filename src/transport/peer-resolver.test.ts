import assert from "node:assert/strict";
import { test } from "node:test";
import { parseHosts, PeerResolver } from "./peer-resolver.ts";
import { ManualClock } from "./test/manual-clock.ts";

type Answer = (addresses: readonly string[], problem: string | undefined) => void;

function nameServer(): {
  readonly asked: string[];
  readonly answers: Answer[];
  readonly ask: (name: string, answer: Answer) => void;
} {
  const asked: string[] = [];
  const answers: Answer[] = [];
  return {
    asked,
    answers,
    ask: (name, answer) => {
      asked.push(name);
      answers.push(answer);
    },
  };
}

test("IP addresses, localhost and the hosts file need no DNS server", () => {
  const server = nameServer();
  const resolver = new PeerResolver({
    clock: new ManualClock(),
    ask: server.ask,
    readHosts: () => "10.0.0.1 db-1 db # the first\n::2 DB-1\nnonsense x\n",
  });
  for (const host of ["10.1.1.1", "::1", "localhost", "db-1", "db"]) resolver.retain(host);
  assert.deepEqual(resolver.addresses("10.1.1.1"), ["10.1.1.1"]);
  assert.deepEqual(resolver.addresses("::1"), ["::1"]);
  assert.deepEqual(resolver.addresses("localhost"), ["127.0.0.1"]);
  assert.deepEqual(resolver.addresses("db-1"), ["10.0.0.1", "::2"]);
  assert.deepEqual(resolver.addresses("db"), ["10.0.0.1"]);
  assert.deepEqual(server.asked, []);
});

test("the hosts file is reread when a name is requested, even if the name was added or removed", () => {
  const clock = new ManualClock();
  let hosts = "";
  let served: readonly string[] = [];
  const resolver = new PeerResolver({ clock, ask: (_name, answer) => answer(served, undefined), readHosts: () => hosts });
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
  const server = nameServer();
  const resolver = new PeerResolver({ clock, ask: server.ask, refreshMs: 30_000 });
  const changes: string[] = [];
  resolver.onChange((host) => changes.push(host));
  resolver.retain("a.test");
  resolver.retain("a.test");
  assert.deepEqual(server.asked, ["a.test"]);
  assert.deepEqual(resolver.addresses("a.test"), []);
  server.answers[0]?.(["10.0.0.2", "10.0.0.1", "10.0.0.1", "not-an-address"], undefined);
  assert.deepEqual(resolver.addresses("a.test"), ["10.0.0.1", "10.0.0.2"]);
  assert.equal(resolver.problem("a.test"), undefined);
  clock.advance(29_999);
  assert.equal(server.asked.length, 1);
  clock.advance(1);
  assert.equal(server.asked.length, 2);
  server.answers[1]?.(["10.0.0.2", "10.0.0.1"], undefined);
  assert.deepEqual(changes, ["a.test"], "reordering the addresses is not a change");
  resolver.release("a.test");
  assert.equal(clock.waiting, 1);
  resolver.release("a.test");
  assert.equal(clock.waiting, 0);
  assert.deepEqual(resolver.addresses("a.test"), []);
});

test("a failed lookup keeps the addresses, reports the reason, and is retried with backoff", () => {
  const clock = new ManualClock();
  const server = nameServer();
  const resolver = new PeerResolver({ clock, ask: server.ask, refreshMs: 30_000, retryMs: 500 });
  resolver.retain("a.test");
  server.answers[0]?.(["10.0.0.1"], undefined);
  clock.advance(30_000);
  server.answers[1]?.([], "ETIMEOUT");
  assert.deepEqual(resolver.addresses("a.test"), ["10.0.0.1"]);
  assert.equal(resolver.problem("a.test"), "ETIMEOUT");
  for (const waitMs of [500, 1000, 2000, 4000, 8000, 16_000, 30_000, 30_000]) {
    const before = server.asked.length;
    clock.advance(waitMs - 1);
    assert.equal(server.asked.length, before);
    clock.advance(1);
    assert.equal(server.asked.length, before + 1);
    server.answers.at(-1)?.([], "ETIMEOUT");
  }
  clock.advance(30_000);
  server.answers.at(-1)?.(["10.0.0.9"], undefined);
  assert.deepEqual(resolver.addresses("a.test"), ["10.0.0.9"]);
  assert.equal(resolver.problem("a.test"), undefined);
});

test("a name is resolved again on request, at most once every half second", () => {
  const clock = new ManualClock();
  const server = nameServer();
  const resolver = new PeerResolver({ clock, ask: server.ask, retryMs: 500 });
  resolver.refresh("a.test");
  resolver.retain("a.test");
  resolver.refresh("a.test");
  server.answers[0]?.(["10.0.0.1"], undefined);
  for (let i = 0; i < 3; i++) resolver.refresh("a.test");
  clock.advance(499);
  assert.equal(server.asked.length, 1);
  clock.advance(1);
  assert.equal(server.asked.length, 2);
  server.answers[1]?.(["10.0.0.1"], undefined);
  clock.advance(10_000);
  resolver.refresh("a.test");
  clock.advance(0);
  assert.equal(server.asked.length, 3);
  resolver.close();
  assert.equal(clock.waiting, 0);
});

test("search domains are tried after the name itself", () => {
  const server = nameServer();
  const resolver = new PeerResolver({ clock: new ManualClock(), ask: server.ask, searchDomains: ["one.test", "two.test"] });
  resolver.retain("db");
  server.answers[0]?.([], "ENOTFOUND");
  server.answers[1]?.([], "ENOTFOUND");
  server.answers[2]?.(["10.0.0.1"], undefined);
  assert.deepEqual(server.asked, ["db", "db.one.test", "db.two.test"]);
  assert.deepEqual(resolver.addresses("db"), ["10.0.0.1"]);
});

test("a response after close() or release() is ignored", () => {
  const clock = new ManualClock();
  const server = nameServer();
  const resolver = new PeerResolver({ clock, ask: server.ask });
  resolver.retain("a.test");
  resolver.release("a.test");
  server.answers[0]?.(["10.0.0.1"], undefined);
  resolver.retain("b.test");
  resolver.close();
  server.answers[1]?.(["10.0.0.1"], undefined);
  resolver.retain("c.test");
  assert.deepEqual(resolver.addresses("a.test"), []);
  assert.deepEqual(resolver.addresses("b.test"), []);
  assert.equal(server.asked.length, 2);
  assert.equal(clock.waiting, 0);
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
