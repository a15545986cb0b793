/** Follows settings that a schema validates and gives their types. Any Standard Schema library works in place of Zod. */
import { Engine } from "d-engine";
import { z } from "zod";

const schema = z.object({
  logLevel: z.enum(["debug", "info", "warn"]).default("info"),
  maxUploads: z.number().int().positive().default(10),
});

const engine = await Engine.open({ handleSignals: true });
const settings = await engine.collection("settings", { schema }).view();

// Synchronous, and typed as { logLevel: "debug" | "info" | "warn", maxUploads: number }.
const current = (): z.output<typeof schema> => settings.get("app")?.value ?? schema.parse({});

console.log(current());
for await (const change of settings.watchChanges()) {
  // A view omits an invalid value, so the defaults apply until someone corrects it.
  if (change.kind === "invalid") console.log(`settings/${change.id} is invalid: ${change.issues[0]?.message}`);
  console.log(current());
}
