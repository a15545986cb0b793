/** @guarantee shared-directories */
import { FORGETS_FORMER_OWNER } from "./mutants/client-lease-mutants.ts";
import { testMutants, testScenarios } from "./scenario-tests.ts";
import { SCENARIOS } from "./takeover-scenarios.ts";

const STOP = "member/member-stop.ts";
const PORT = "sharing/process-port.ts";
const OUTLAST = "calls and watches outlast";
const SLOW = "a slow takeover";
const TOGETHER = "one of the processes";
const UNSEALED = /nobody has sealed/;

testScenarios(SCENARIOS);

testMutants("test/simulation/takeover-scenarios.ts", [
  [
    "a write is sent to the next node outside its session",
    OUTLAST,
    /written twice|repeated/,
    ["remote/local/process-connection.ts", "inSessions: readBatchSession(call.record) !== undefined", "inSessions: false"],
  ],
  [
    "watches end with their node",
    OUTLAST,
    /missed or repeated/,
    ["remote/routing/router.ts", "for (const watch of this.#watches.values()) watch.open(connection, this.revision);", ""],
  ],
  ["an owner seals although a process stays", OUTLAST, /has ended|has failed/, [STOP, "isCounted() && !isAlone();", "false;"]],
  [
    "a takeover suspends no timeout",
    SLOW,
    /failed by default/,
    ["client/limits.ts", "TAKEOVER_WAIT_MS_MAX = 120_000", "TAKEOVER_WAIT_MS_MAX = 0"],
  ],
  [
    "a takeover suspends every timeout",
    SLOW,
    /has outlasted/,
    ["remote/routing/router.ts", "this.isPatient && call.isDefaultTimeout === true", "this.isPatient"],
  ],
  [
    "a new owner forgets the old one's lease",
    "a new owner's writes",
    /stale read/,
    ...FORGETS_FORMER_OWNER.map(({ file, find, replace }) => [file, find, replace] as const),
  ],
  ["an exiting process ignores a takeover", TOGETHER, UNSEALED, [PORT, "yield* successor!.closeAtExit!(exit);", ""]],
  [
    "a closing process ignores a takeover",
    "a process that stops before",
    UNSEALED,
    [PORT, "&& this.#mustSucceed();", "&& false;"],
  ],
  [
    "an exit does not wait for the seal",
    TOGETHER,
    UNSEALED,
    ["member/running-node.ts", "yield* exit.receive<string | undefined>(channel)", "undefined"],
  ],
  ["an owner does not wait for the roll call", "an owner seals if", UNSEALED, [STOP, "succession.isCounted ||", "true ||"]],
  [
    "an attached engine fails with its owner's node",
    "an attached process goes on",
    /stays failed/,
    [PORT, "&& isTransientFailure(failure)", "&& false"],
  ],
]);
