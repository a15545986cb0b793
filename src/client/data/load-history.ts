/** Is kept out of the client's bundle, like features/lazy-modules.ts. */
export const loadHistory = (): Promise<typeof import("./history.ts")> => import("./history.ts");
