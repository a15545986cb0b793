/**
 * Node's HTTP module. An `import` of it would evaluate its lazy `WebSocket` export, which on
 * Node.js 22 and later loads the whole fetch() implementation.
 */
import type * as http from "node:http";

export const nodeHttp: typeof http = process.getBuiltinModule("node:http");
