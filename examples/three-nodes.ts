/**
 * Opens a three-node cluster. The nodes share one process to keep the example short; in production,
 * each runs on its own machine with the same `bootstrap`. Any node can serve any request.
 */
import { Engine } from "d-engine";

const bootstrap = { n1: "127.0.0.1:23801", n2: "127.0.0.1:23802", n3: "127.0.0.1:23803" };

const engines = await Promise.all(
  Object.entries(bootstrap).map(([name, listen]) => Engine.open({ dataDir: `./${name}`, name, peer: { listen }, bootstrap })),
);
const [n1, n2, n3] = engines as [Engine, Engine, Engine];

const { term } = await n1.waitReady();
console.log("a leader was elected", term > 0);

// Reads are linearizable by default, so a read on one node sees a write made through another.
const { revision } = await n1.put("greeting", "hello");
console.log((await n2.get("greeting"))?.text());
// An eventual read is served from local state, without a quorum round trip. With `minRevision`,
// the node first waits until it has applied this write.
console.log((await n3.get("greeting", { consistency: "eventual", minRevision: revision }))?.text());

const { members } = await n1.listMembers();
console.log(members.map(({ name, role }) => `${name} ${role}`).toSorted());

// Two of three nodes form a quorum, so the cluster stays available without the third.
await n1.close();
await n2.put("greeting", "still here");
console.log((await n3.get("greeting"))?.text());

await Promise.all([n2.close(), n3.close()]);
