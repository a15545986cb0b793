/** All that the backup thread uses of discovery. */
export { AgentHost } from "./agent-thread.ts";
export { departAtExit } from "./exit-departure.ts";
