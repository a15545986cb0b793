/** The limits and intervals of the dashboard's page. */

/** Pause between two polls. A hidden tab does not poll. */
export const POLL_MS = 2_000;
/** The same for the page of a job, which shows its progress. */
export const JOB_POLL_MS = 1_000;
/** The same for the user's permissions, which also reveals a lost connection on screens that do not poll. */
export const SESSION_POLL_MS = 5_000;
/** The same for the failing schedules on the cluster screen, which take several reads each. */
export const TASKS_POLL_MS = 30_000;
/** A poll that takes longer is abandoned. It exceeds the engine's default timeout, whose error is more specific. */
export const POLL_TIMEOUT_MS = 15_000;
/** How long a confirmation stays on screen. */
export const TOAST_MS = 6_000;
/** Members keep an hour of samples. */
export const CHART_HISTORY_MS = 3_600_000;
/** A queue's intervals are merged into at most this many points, which smooths the longer ranges. */
export const QUEUE_CHART_POINTS_MAX = 60;
/** Rows of the live feed, and of the lists of events and slow requests. */
export const LOG_ROWS_MAX = 200;
/** Entries in the breakdown of a directory by size. */
export const LARGEST_ENTRIES_SHOWN = 15;
/** Levels of the tree that a deep link expands. Each takes a request. */
export const TREE_REVEAL_DEPTH_MAX = 12;
/** Characters of the name of a queue, job or group, beyond which its middle is left out. */
export const NAME_LENGTH_MAX = 64;
/** Lines and characters of a value that are shown. */
export const SHOWN_LINES_MAX = 5_000;
export const SHOWN_LENGTH_MAX = 300_000;
/** Longer text is not highlighted, which takes an element per token. */
export const HIGHLIGHT_LENGTH_MAX = 60_000;
/** Nesting beyond which JSON is no longer indented, and protobuf no longer decoded. */
export const NESTING_MAX = 32;
/** Changed lines beyond which no diff is computed, because that takes quadratic time. */
export const DIFF_EDITS_MAX = 2_000;
/** Unchanged lines around each change in a diff. */
export const DIFF_CONTEXT_LINES = 4;
/** Diffs that the preview of a revert shows at first. The others are computed when they are opened. */
export const PREVIEW_OPEN_DIFFS = 5;
