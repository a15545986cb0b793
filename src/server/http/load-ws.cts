/**
 * Loads the WebSocket library for the first client that asks for a WebSocket. This file is
 * CommonJS, because only a plain require() is lazy, synchronous and seen by bundlers.
 */
module.exports = (): unknown => require("ws");
