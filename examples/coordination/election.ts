/**
 * Elects one process, which publishes its name to the others. An election rests on a lease, and not on Raft's leader, so
 * clients can take part too. If the winner is killed, the next candidate wins when its lease expires, within ten seconds.
 */
import { once } from "node:events";
import { Engine, EngineError } from "d-engine";

const engine = await Engine.open({ handleSignals: true });
const election = engine.election("elections/billing");

async function campaign(): Promise<never> {
  for (;;) {
    const leadership = await election.campaign({ value: engine.name });
    console.log(`elected with token ${leadership.token}`);
    if (!leadership.signal.aborted) await once(leadership.signal, "abort");
    console.log("no longer elected");
    await leadership.close();
  }
}

async function observe(): Promise<void> {
  for await (const leader of election.watchLeader()) console.log(`the leader is ${leader?.text() ?? "nobody"}`);
}

await Promise.all([campaign(), observe()]).catch((error: unknown) => {
  // Ctrl+C closes the engine, which ends the campaign.
  if (!EngineError.is(error, "CLOSED")) throw error;
});
