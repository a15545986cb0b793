/**
 * Gives a client its recipes: the calls that are written only on the primitive calls and a clock.
 * Every kind of client gets them here, so they behave the same in all.
 */
import type { Primitives, Recipes } from "../client.ts";
import { Scope, type RecipeHost } from "./scope.ts";

/**
 * Adds the methods of Recipes to `client`. The client must close the returned scope before it ends
 * its own calls. Its class tells the compiler of the methods by an interface of the same name.
 */
export function addRecipes(client: Primitives, host: RecipeHost): Scope {
  const scope = new Scope(client, host);
  // The methods are not enumerable, as those of a class.
  for (const [name, value] of Object.entries(recipesOf(scope)))
    Object.defineProperty(client, name, { value, writable: true, configurable: true });
  return scope;
}

function recipesOf(_scope: Scope): Recipes {
  return {};
}
