/** The full client type, including the features' methods. This is the only file through which the kernel imports those types. */
export type { Client, Features, MemberFeatures } from "../features/api.ts";
