/**
 * The parts of the client that most applications never use. tsx rewrites every file that contains import(), which takes over
 * half a second for the client's bundle. So these calls are kept in a small chunk (rolldown.config.ts).
 */

export const loadRevert = (): Promise<typeof import("./undo/client/revert.ts")> => import("./undo/client/revert.ts");

export const loadJsonLines = (): Promise<typeof import("./undo/client/json-lines.ts")> => import("./undo/client/json-lines.ts");

let inspector: Promise<typeof import("./inspection.ts")> | undefined;

/** Only the first call takes real time, during which virtual time would pass, so test clusters make it in advance. */
export function loadInspector(): NonNullable<typeof inspector> {
  return (inspector ??= import("./inspection.ts"));
}

let machines: Promise<typeof import("./machines/client/machine-handle.ts")> | undefined;

/** Test clusters call this in advance too. */
export function loadMachines(): NonNullable<typeof machines> {
  return (machines ??= import("./machines/client/machine-handle.ts"));
}
