/** The leases of recipes, which end with their process. */
import type { LeaseId } from "../kv.ts";
import type { LeaseOptions } from "../lease.ts";
import { IS_RECIPE_LEASE } from "../internal-calls.ts";
import { randomLeaseId } from "../../host/random.ts";
import type { RecipeHost } from "./scope.ts";

export function newRecipeLeaseId(host: RecipeHost): LeaseId {
  return host.newLeaseId?.() ?? randomLeaseId(host.random);
}

/** Returns the options with which a recipe calls lease(). */
export function toRecipeLease(host: RecipeHost, options: LeaseOptions): LeaseOptions & { readonly [IS_RECIPE_LEASE]: true } {
  return { ...options, id: options.id ?? newRecipeLeaseId(host), [IS_RECIPE_LEASE]: true };
}
