/** Runs the integration tier's auth scenarios against a real etcd. */
import { runScenariosAgainst } from "../../src/server/test/auth/scenario.ts";

runScenariosAgainst("etcd 3.7");
await import("./auth-calls.integration.test.ts");
await import("./authentication.integration.test.ts");
