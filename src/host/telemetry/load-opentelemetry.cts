/**
 * Loads the optional OpenTelemetry API, or returns undefined if it is not installed. This file is CommonJS, because
 * bundlers accept a missing package only in a require() inside a try block.
 */
module.exports = (): unknown => {
  try {
    return require("@opentelemetry/api");
  } catch {
    return undefined;
  }
};
