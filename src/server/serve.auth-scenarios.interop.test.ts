/** Runs the integration tier's auth scenarios against a real etcd. */
import { runScenariosAgainst } from "./test/auth/scenario.ts";

runScenariosAgainst("etcd 3.7");
await import("./serve.auth-calls.integration.test.ts");
await import("./serve.authentication.integration.test.ts");
