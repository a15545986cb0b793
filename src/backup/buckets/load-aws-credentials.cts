/**
 * Loads the optional credential providers of AWS, or returns undefined if that fails. This file is CommonJS, because
 * file tracers need the package's literal name, and bundlers accept a missing package only in a require() inside a try block.
 */
module.exports = (): unknown => {
  try {
    return require("@aws-sdk/credential-provider-node");
  } catch {
    return undefined;
  }
};
