import assert from "node:assert/strict";
import { test } from "node:test";
import { detectHostingPlatform } from "../host/hosting-platform.ts";
import { chooseMachineAddresses } from "./discovery-options.ts";
import type { EngineOptions } from "./engine-options.ts";
import { resolveOptions } from "./resolve-options.ts";

const replica = { dataDir: "data", discovery: "dns:app.local", peer: { joinKey: "k".repeat(32) } };

test("a replica listens everywhere and advertises an address of its machine", () => {
  const { node, discovery } = resolveOptions(replica);
  assert.equal(node.peer?.listen, "0.0.0.0:2380");
  assert.match(node.peer.advertise, /^(?!0\.0\.0\.0).+:2380$/);
  assert.equal(discovery?.dnsAddress, "app.local:2380");
  const other = resolveOptions({ ...replica, peer: { ...replica.peer, listen: "127.0.0.1:7000" } });
  assert.deepEqual([other.node.peer?.advertise, other.discovery?.dnsAddress], ["127.0.0.1:7000", "app.local:7000"]);
  assert.match(other.node.defaultName, /.-7000$/);
});

test("the advertised address is not that of a metadata service or a container bridge", () => {
  const having = (...addresses: readonly string[]) =>
    addresses.map((address) => ({ address, internal: address === "127.0.0.1" }));
  const lo = having("127.0.0.1");
  const eth1 = having("fd00::2", "10.0.0.2", "10.0.0.3", "10.0.0.4");
  assert.deepEqual(chooseMachineAddresses({ lo, eth0: having("169.254.172.2"), eth1 }), ["10.0.0.2", "10.0.0.3", "fd00::2"]);
  assert.deepEqual(chooseMachineAddresses({ lo, docker0: having("172.17.0.1"), ens5: having("fe80::1", "fd00::2") }), [
    "fd00::2",
  ]);
  assert.deepEqual(chooseMachineAddresses({ lo, docker0: having("172.17.0.1") }), ["172.17.0.1"]);
  assert.deepEqual(chooseMachineAddresses({ lo }), ["127.0.0.1"]);
});

test("a replica advertises only the address that its platform names", () => {
  const fly = detectHostingPlatform({ FLY_MACHINE_ID: "1", FLY_PRIVATE_IP: "fdaa::2" });
  assert.equal(resolveOptions(replica, fly).node.peer?.advertise, "[fdaa::2]:2380");
});

test("a worker on Render only dials, unless it is told to listen", () => {
  const render = detectHostingPlatform({ RENDER_SERVICE_TYPE: "worker" });
  const { peer, staysLearner } = resolveOptions(replica, render).node;
  assert.deepEqual([peer?.listen, peer?.advertise, staysLearner], [undefined, "", true]);
  assert.equal(resolveOptions({ ...replica, peer: { listen: "127.0.0.1:7000" } }, render).node.staysLearner, false);
});

test("invalid discovery options are rejected by name, without showing a password", () => {
  for (const [options, message] of [
    [{ discovery: "https://user:secret@example.com" }, /^(?!.*secret).*discovery.*dns:NAME/],
    [{ discovery: "s3://user:secret@bucket" }, /^(?!.*secret).*discovery.*credentials/],
    [{ discovery: "postgres://user:1/secret@host/db" }, /^(?!.*secret).*discovery.*percent-encoded/],
    [{ discovery: "postgres://user:secret" }, /^(?!.*secret).*discovery.*percent-encoded/],
    [{ backup: { url: "password=secret host=db" } }, /^(?!.*secret).*backup\.url/],
    [{ discovery: { url: "custom://store" } }, /discovery.*ObjectStore with url, create/],
    [{ discovery: "dns:app:99999" }, /discovery/],
    [{ discovery: 1 }, /discovery/],
    [{ join: ["a:1"] }, /cannot be combined with `join`/],
    [{ dataDir: "memory:" }, /memory:/],
    [{ peer: undefined }, /requires peer.tls, peer.joinKey \(D_ENGINE_PEER_JOIN_KEY\)/],
    [{ peer: { listen: "127.0.0.1:0" } }, /fixed port/],
    [{ peer: { ...replica.peer, zone: "" } }, /peer\.zone/],
    [{ peer: { listen: false } }, /dialing requires peer.tls, peer.joinKey \(D_ENGINE_PEER_JOIN_KEY\)/],
    [{ peer: { ...replica.peer, listen: false, advertise: "a:1" } }, /peer\.advertise/],
    [{ peer: { ...replica.peer, listen: false }, role: "voter" }, /is a learner/],
    [{ peer: { ...replica.peer, listen: false }, discovery: undefined }, /requires `discovery` or `join`/],
    [{ abandonCluster: "yes" }, /abandonCluster/],
    [{ restoreTo: "2020-03-01T14:02:00Z" }, /restoreTo: requires `discovery` and `backup`/],
    ...["10 minutes ago", "2020-03-01", "2020-03-01T14:02:00", new Date(0), 5].map(
      (restoreTo) => [{ restoreTo, backup: { url: "s3://bucket" } }, /restoreTo.*with its zone/] as const,
    ),
    [{ restoreTo: "2999-03-01T14:02:00+01:00", backup: { url: "s3://bucket" } }, /restoreTo.*in the future/],
    [{ ifQuorumLost: true }, /ifQuorumLost.*wait, recover/],
    [{ ifQuorumLost: "recover" }, /ifQuorumLost.*requires `discovery` and `backup`/],
  ] as const)
    assert.throws(() => resolveOptions({ ...replica, ...options } as EngineOptions), { code: "INVALID_ARGUMENT", message });
});
