/**
 * Shows how to test for errors by their code. After a failed write, `mayHaveApplied` says whether
 * the write may have happened.
 */
import { Engine, EngineError } from "d-engine";

const engine = await Engine.open({ dataDir: "./data" });

try {
  // If a program passes an empty prefix by mistake, this must not delete everything.
  await engine.delete({ prefix: "" });
} catch (error) {
  if (!EngineError.is(error, "INVALID_ARGUMENT")) throw error;
  console.log("rejected:", error.details.argument);
}

try {
  await Engine.open({ dataDir: "./data" });
} catch (error) {
  if (!EngineError.is(error, "IN_USE")) throw error;
  console.log("in use:", error.details.what);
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
