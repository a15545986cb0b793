/** Finds out who makes a call. */
import type { Gate } from "../../client/auth/gate.ts";
import { hashPassword } from "../../client/auth/passwords.ts";
import { ANONYMOUS, type Caller } from "../../core/kv/accounts/caller.ts";
import type { CallContext } from "../../rpc/index.ts";
import { etcdError } from "../etcd-errors.ts";

/** Who makes a call. */
export interface Login {
  readonly caller: Caller;
  /** When the streams of the call must end, in milliseconds of the wall clock, or Infinity. */
  readonly endsAtMs: number;
}

const NOBODY: Login = { caller: ANONYMOUS, endsAtMs: Infinity };

export class Logins {
  readonly #gate: Gate;

  constructor(gate: Gate) {
    this.#gate = gate;
  }

  identify(_call: CallContext): Login | Promise<Login> {
    return NOBODY;
  }

  async logIn(_name: string, _password: string, _call: CallContext): Promise<string> {
    await this.#gate.catchUp();
    throw etcdError(this.#gate.accounts.isEnabled ? "authFailed" : "authNotEnabled");
  }

  hash(password: string): Promise<string> {
    return hashPassword(password);
  }
}
