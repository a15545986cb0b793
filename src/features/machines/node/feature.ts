/** What a node does for state machines: it serves their logs, lists their manifests, and examines their logs for the doctor. */
import type { ListingQuery } from "../../../core/listings.ts";
import type { NodeFeature } from "../../../node/feature-hooks.ts";
import { SEEK_COST } from "../../../node/listings/key-listings.ts";
import { ListingPage, SmallestStrings, type ListingContext } from "../../../node/listings/listing-page.ts";
import type { Sliced } from "../../../node/listings/visible-keys.ts";
import { diagnoseHungCommands } from "./hung-commands.ts";
import { LogLookups } from "./log-lookups.ts";

function* listManifests({ keys, machine }: ListingContext, query: ListingQuery): Sliced<ListingPage<string>> {
  const { machineManifests } = machine.data;
  const found = new SmallestStrings(query);
  for (const key of machineManifests.values()) {
    if (keys.walk(key, `${key}\0`).next() > 0) found.add(key);
    yield SEEK_COST;
  }
  const page = new ListingPage<string>(query.limit);
  for (const key of found.sorted) if (!page.add(key, key, key.length)) break;
  page.isIncomplete = machineManifests.isIncomplete;
  return page;
}

export const MACHINE_NODE: NodeFeature = {
  listings: { machines: listManifests },
  createLookups: (context) => new LogLookups(context),
  diagnose: diagnoseHungCommands,
};
