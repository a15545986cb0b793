/** Limits and timing of the playground. */

/** One-way network latency. Far above a real network's, so that the eye can follow a message. */
export const LATENCY_MS = 120;
/** Longer than a round trip, so that heartbeats do not overlap in the picture. */
export const HEARTBEAT_MS = 400;
export const ELECTION_TIMEOUT_MS = 2_000;
/** The engine derives its budgets from the memory size, so every visitor must report the same. */
export const MEMORY_BYTES = 2 ** 30;

/** Maximum virtual duration of a run, which bounds the cost of replaying it. */
export const RUN_MS_MAX = 600_000;
/** Maximum virtual time per request to the sandbox, so that a long replay shows progress. */
export const STEP_MS_MAX = 1_000;
/** Maximum real time that one animation frame accounts for, so that a tab does not jump ahead after it was hidden. */
export const FRAME_MS_MAX = 250;
/** The sandbox is terminated if a step takes this long. */
export const STEP_TIMEOUT_MS = 10_000;
/** The first step also compiles the engine and bootstraps the cluster. */
export const START_TIMEOUT_MS = 30_000;

export const SEED_MAX = 999_999_999;
/** These two bound the length of a URL. */
export const PROGRAM_CHARS_MAX = 16_000;
export const FAULTS_MAX = 200;

/** Number of output lines that are retained, and the length at which one is truncated. */
export const LINES_MAX = 200;
export const LINE_CHARS_MAX = 500;
/** Maximum number of messages in the picture. */
export const MESSAGES_MAX = 200;
/** Number of Raft log entries shown per node. */
export const ENTRIES_MAX = 16;
/** Maximum length of a response from the sandbox. JSON escapes a character as up to six. */
export const RESPONSE_CHARS_MAX = 6 * LINES_MAX * LINE_CHARS_MAX + 100_000;
