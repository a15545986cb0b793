/** Runs the integration tier's auth scenarios against a real etcd. */
import { runScenesAgainst } from "./test/auth/scene.ts";

runScenesAgainst("etcd 3.7");
await import("./serve.auth-calls.integration.test.ts");
await import("./serve.auth-logins.integration.test.ts");
