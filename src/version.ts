/**
 * The version of the package. package.json has it too, but that file is missing in a bundle. A test
 * compares the two.
 */
export const VERSION = "0.2.0";
