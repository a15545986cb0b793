// Replaces src/cli/main.ts in the executable, which has its own code cache and no top-level await.
import { dispatch } from "../../src/cli/dispatch.ts";

// Node.js exits with this status if a top-level await never settles.
const onUnfinished = (): number => (process.exitCode = 13);
process.once("beforeExit", onUnfinished);
void dispatch(process.argv.slice(2)).then(() => process.off("beforeExit", onUnfinished));
