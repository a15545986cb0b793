/**
 * Shows how to match errors by code. After a failed write, `mayHaveApplied` indicates whether it
 * may still have been applied.
 */
import { Engine, EngineError } from "d-engine";

const engine = await Engine.open({ dataDir: "./data" });

try {
  // An accidentally empty prefix must not delete every key.
  await engine.delete({ prefix: "" });
} catch (error) {
  if (!EngineError.is(error, "INVALID_ARGUMENT")) throw error;
  console.log("rejected:", error.details.argument);
}

try {
  await Engine.open({ dataDir: "./data", exclusive: true });
} catch (error) {
  if (!EngineError.is(error, "IN_USE")) throw error;
  console.log("in use:", error.details.resource);
}

try {
  await engine.put("a", "1", { signal: AbortSignal.abort() });
} catch (error) {
  if (!EngineError.is(error)) throw error;
  switch (error.code) {
    case "ABORTED":
    case "TIMEOUT":
      console.log(error.name, error.mayHaveApplied ? "may have happened: read back" : "did not happen");
      break;
    default:
      throw error;
  }
}

await engine.close();
