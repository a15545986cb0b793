/** Renders the playground into the element with the ID "playground". */
import { render } from "preact";
import { formatLink } from "../link.ts";
import { SCENARIOS } from "../scenarios.ts";
import { ClusterPanel, NodesPanel } from "./cluster.tsx";
import { Player } from "./player.ts";
import { OutputPanel, ProgramPanel } from "./program.tsx";
import { FaultsPanel, Toolbar } from "./toolbar.tsx";

const player = new Player(() => render(<Playground />, document.querySelector("#playground")!));

function Playground() {
  const { link, notice } = player;
  return (
    <>
      <nav class="scenarios" aria-label="Scenarios">
        {SCENARIOS.map((scenario) => (
          <a
            href={formatLink({ scenario, run: { ...link.run, program: scenario.program, faults: [] } })}
            aria-current={scenario.program === link.run.program}
          >
            <strong>{scenario.title}</strong>
            <span>{scenario.summary}</span>
          </a>
        ))}
      </nav>
      <Toolbar player={player} />
      <div role="status">
        {notice && <p class={`notice ${notice.tone}`}>{notice.text}</p>}
        {player.needsConsent && (
          <p class="notice warn">
            This link contains its own program, shown below. It will run in a sandbox, without access to this site or the network.
            <button class="primary" onClick={() => player.runProgram(link.run.program)}>
              Run the linked program
            </button>
          </p>
        )}
      </div>
      <div class="panels">
        <ClusterPanel player={player} />
        <OutputPanel player={player} />
        <div>
          <NodesPanel player={player} />
          <FaultsPanel player={player} />
        </div>
        <ProgramPanel player={player} />
      </div>
    </>
  );
}

player.open(location.hash);
addEventListener("hashchange", () => {
  // An anchor, such as that of the skip link, is not a run.
  if (document.querySelector(":target") === null) player.open(location.hash);
});
