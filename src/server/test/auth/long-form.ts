/** `npm run test:peers` runs the long form of the tests about users. `npm test` has no time for it. */
export const IS_LONG: boolean = process.env["D_ENGINE_TEST_LONG"] !== undefined;

/** The reason why a test of the long form is left out, or false. */
export const ONLY_LONG: string | false = !IS_LONG && "D_ENGINE_TEST_LONG is not set, as npm run test:peers does";
