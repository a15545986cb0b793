/**
 * The thread of a server's front end starts with this file. The build puts a file in its place
 * that needs no other.
 */
import "./server/threads/front-worker.ts";
