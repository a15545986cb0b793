/** The kernel passes whole clients around. This is the only file through which it sees their features' methods. */
export type { Client, Features } from "../features/api.ts";
