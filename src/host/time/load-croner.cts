/**
 * Loads the cron library at its first use. This file is CommonJS, because only a plain require() is
 * lazy, synchronous and seen by bundlers. An import() would let virtual time pass while it loads.
 */
module.exports = (): unknown => require("croner");
