/** Prints the members whenever one joins, leaves, dies, returns or becomes the leader. */
import { Engine } from "d-engine";

const engine = await Engine.open({ handleSignals: true });
await engine.waitReady();

for await (const { members } of engine.watchMembers()) {
  const states = members.map(({ name, role, isAlive, isLeader }) => `${name} ${isLeader ? "leader" : isAlive ? role : "down"}`);
  console.log(states.toSorted().join(", "));
}
