/** Why a process cannot serve a machine, or cannot upgrade it or store its snapshot. */
import type { Revision } from "../../../client/kv.ts";
import { EngineError, incompatibleError, invalidArgument, messageOf } from "../../../errors.ts";
import type { MachineCode } from "./machine-rules.ts";

const DIVERGENCE_CAUSES =
  "Either a command is not deterministic, a query has changed the state, or the commands have changed without a new version. " +
  "In that case, deploy the earlier code as previous";

export function newerVersionError({ name, newest }: MachineCode, version: number): EngineError {
  const message =
    `machine ${name} is at version ${version}, but this code has version ${newest.version}. Deploy code that has version ` +
    `${version}. A machine never goes back, so to undo that version, release the old rules as version ${version + 1}`;
  return incompatibleError(message, "machine version", String(version), String(newest.version));
}

export function missingVersionError({ name, newest, versions }: MachineCode, version: number): EngineError {
  /**
   * @message still needs the rules of version
   * @message is at version
   * @message in its log, which this code of version
   * This process lacks code that the machine needs. Changing the code (docs/state-machines.md#release-a-second-version)
   * explains what to deploy.
   */
  const message =
    `machine ${name} still needs the rules of version ${version}, for a process that runs it or for its stored state. ` +
    `Pass that definition as previous of version ${version + 1}`;
  const oldest = newest.version - versions.size + 1;
  return incompatibleError(message, "machine version", String(version), `${oldest} to ${newest.version}`);
}

export function missingCommandError(name: string, command: string, version: number): EngineError {
  const message =
    `machine ${name} has the command ${command} in its log, which this code of version ${version} lacks. ` +
    "Deploy the code that has it, and raise the version whenever you add or remove a command";
  return incompatibleError(message, "machine command", command, `version ${version}`);
}

export function outvotedError(name: string, revision: Revision, ownDigest: string, recordedDigest: string): EngineError {
  const message =
    `machine ${name} has diverged in this process: its digest at revision ${revision} is ${ownDigest}, ` +
    `but ${recordedDigest} was recorded. It serves again once it has reloaded. ${DIVERGENCE_CAUSES}`;
  return new EngineError("UNAVAILABLE", message, { reason: "corrupt" });
}

export function migrationError(version: number, cause: unknown): EngineError {
  return invalidArgument("migrate", `version ${version} cannot take effect, because it threw: ${messageOf(cause)}`, { cause });
}

export function encodingError(cause: unknown): EngineError {
  /**
   * @message the state cannot be encoded, so the log keeps growing
   * The machine's codec throws, or a command without rollback has stored something else than plain data. Nothing is lost, but
   * opening takes ever longer. Fix the state with a command, or release a version with another codec. If the message mentions
   * 1.0.0-rc.5, finalize the upgrade (docs/cluster.md#finalize-the-upgrade) instead.
   */
  return invalidArgument("codec", `the state cannot be encoded, so the log keeps growing: ${messageOf(cause)}`, { cause });
}

export function splitError(name: string, revision: Revision): EngineError {
  const message =
    `the processes of machine ${name} have diverged at revision ${revision}, and no state has a majority. They serve again ` +
    `once one has, so close the machine in the process that is wrong, or open it in another. ${DIVERGENCE_CAUSES}`;
  return new EngineError("UNAVAILABLE", message, { reason: "corrupt" });
}
