/** Validates the query of a survey. */
import { isCount } from "../../../core/count.ts";
import { isKeyBound } from "../../../core/kv/auth/grants.ts";
import { SEARCH_TEXT_BYTES_MAX, SURVEY_ITEMS_MAX } from "../../../core/limits.ts";
import type { SurveyQuery } from "../../../core/surveys.ts";
import { decodeJson } from "../../../host/text.ts";

/** Returns undefined unless the bytes, which may come from any client, are a query that this version knows. */
export function parseSurveyQuery(bytes: Uint8Array): SurveyQuery | undefined {
  const query = decodeJson(bytes) as SurveyQuery | undefined;
  if (query === undefined || !isKeyBound(query.start) || (query.end !== undefined && !isKeyBound(query.end))) return undefined;
  if (!isCount(query.revision) || !isCount(query.limit) || query.limit < 1 || query.limit > SURVEY_ITEMS_MAX) return undefined;
  return hasValidFields(query) ? query : undefined;
}

function hasValidFields(query: SurveyQuery): boolean {
  const isText = (text: string): boolean => isKeyBound(text) && text !== "" && text.length <= SEARCH_TEXT_BYTES_MAX;
  switch (query.kind) {
    case "children":
      return isCount(query.prefixBytes) && isText(query.delimiter);
    case "search":
      return isCount(query.prefixBytes) && isText(query.text);
    case "reserved":
      return isText(query.suffix);
    case "locks":
    case "leases":
      return true;
    default:
      return false;
  }
}
