/**
 * The package version. Duplicated from package.json, which is missing in a bundle. A test checks
 * that they match.
 */
export const VERSION = "1.0.0-rc.6";
