import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import { describe, test } from "node:test";
import { Servers } from "../../server/test/servers.ts";
import { EXIT } from "../exit.ts";
import { createCliClient, QUICK_AUTH } from "../test/cli-client.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";

/** The command does not contact a server. */
const local = createCliClient("127.0.0.1:1");
const leftoverFiles = (directory: string): readonly string[] => readdirSync(directory).filter((name) => name.startsWith("auth-"));

async function lockOut(address: string): Promise<void> {
  await createCliClient(address).expectOutput("user add root:forgotten", /created/);
  await createCliClient(address).expectOutput("auth enable", /enabled/);
}

describe("auth recover", { concurrency: true, timeout: 120_000 }, () => {
  /** @guarantee authorization */
  test("one running member's data directory can reset the root password cluster-wide, but only with a quorum", async (context) => {
    const servers = await Servers.start(context, "ours", 3, { flags: () => QUICK_AUTH });
    const { addresses, directories } = servers;
    const [member] = servers.programs();
    const recover = `auth recover --data-dir ${directories[0]}`;
    await lockOut(addresses[0]!);
    await local.expectOutput(recover, "user root: password reset and role root granted\n", { stdin: "planted secret\n" });
    for (const address of addresses) await createCliClient(address, "root:planted secret").expectOutput("user list", "root\n");
    await createCliClient(addresses[1]!, "root:forgotten").expectFailure("user list", EXIT.rejected, /authentication failed/);
    await member!.waitForOutput(/root password was reset by auth recover through the data directory/);
    assert.doesNotMatch(member!.stdout + member!.stderr, /planted secret|\$2[aby]\$/);

    await Promise.all([servers.stop(1, "SIGKILL"), servers.stop(2, "SIGKILL")]);
    await member!.waitForOutput(/ready to serve[\s\S]*no (leader|majority|quorum)/);
    // An earlier election can match the pattern above.
    await member!.waitForOutput(/state noQuorum(?![\s\S]*state ready)/);
    await local.expectFailure(`${recover} --new-user-password x --timeout 1100ms`, EXIT.unavailable, /has no quorum/);
    assert.deepEqual(leftoverFiles(directories[0]!), []);
  });

  test("a stopped member applies the reset exactly once, before reporting ready", async (context) => {
    const servers = await Servers.start(context, "ours", 1, { flags: () => QUICK_AUTH });
    const [[address = ""], [directory = ""]] = [servers.addresses, servers.directories];
    await lockOut(address);
    await servers.stop(0, "SIGKILL");
    await local.expectFailure(`auth recover --data-dir ${temporaryDirectory()}`, EXIT.rejected, /contains no member data/);
    await local.expectOutput(`auth recover --data-dir ${directory} -o json`, '{"user":"root","applied":false}\n', {
      stdin: "new",
    });
    await servers.start(0);
    assert.deepEqual(leftoverFiles(directory), []);
    await createCliClient(address, "root:new").expectOutput("user get root", "root\n");
  });
});
