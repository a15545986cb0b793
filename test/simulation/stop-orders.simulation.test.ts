import { testMutants, testScenarios } from "./scenario-tests.ts";
import { SCENARIOS } from "./stop-order-scenarios.ts";

const HANDOVER = "node/membership/changes/vote-handover.ts";
const RETURN_EMPTY = "members that stop may return empty";

testScenarios(SCENARIOS);

testMutants("test/simulation/stop-order-scenarios.ts", [
  [
    "every stopping member keeps its vote",
    RETURN_EMPTY,
    /does not resume/,
    [HANDOVER, "2 * staying.length > incoming.length", "true"],
  ],
  [
    "the voters that stay acknowledge writes alone",
    RETURN_EMPTY,
    /a minority has acknowledged/,
    ["core/raft/raft.ts", 'if (lacksVoters(state.configuration)) return "lacksVoters";', ""],
  ],
  [
    "votes move before the other members can say that they stop too",
    "any majority resumes after replaceable",
    /does not resume/,
    [HANDOVER, "HANDOVER_DELAY_HEARTBEATS * options.heartbeatMs", "0"],
  ],
  [
    "a failure to leave is not reported",
    "all members stop or leave",
    /reported leaving/,
    ["member/running-node.ts", "throw notLeftError(error, EngineError.is(error) && error.mayHaveApplied);", ""],
  ],
]);
