/**
 * Returns the code with which the executable, or one of its threads, runs an embedded entry point.
 * It is valid in both module formats.
 */
export const startScript = (entry: string): string => `
const source = process.getBuiltinModule("node:sea").getAsset("loader", "utf8");
process.getBuiltinModule("node:vm").runInThisContext(source, { filename: "d-engine:loader" })(${JSON.stringify(entry)});`;
