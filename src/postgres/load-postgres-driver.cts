/**
 * Loads an optional driver, or returns undefined if that fails. This file is CommonJS, because file tracers need the
 * package's literal name, and bundlers accept a missing package only in a require() inside a try block.
 */
module.exports = (name: "pg" | "postgres"): unknown => {
  try {
    return name === "pg" ? require("pg") : require("postgres");
  } catch {
    return undefined;
  }
};
