/** Writes to the engine's logger, from any server thread. */
export type ServerThreadLog = (
  level: "warn" | "error",
  message: string,
  fields: Readonly<Record<string, string | number>>,
) => void;
