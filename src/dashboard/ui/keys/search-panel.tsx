/** The results of a search. Leaving the panel cancels the search on the server. */
import type { ByteString } from "../../protocol.ts";
import { Pager } from "../components/controls.tsx";
import { Card, Empty, Loaded, Table, Tabs, LinkButton, Num } from "../components/layout.tsx";
import { showKey } from "../formats/bytes.ts";
import { formatBytes } from "../formats/units.ts";
import { useCall } from "../state/query.ts";
import { linkWith, route } from "../state/route.ts";
import { linkToKey } from "./links.tsx";

export function SearchPanel({ text, prefix, revision }: { text: string; prefix: ByteString; revision: number | undefined }) {
  const { in: where = "both", cursor } = route.use().params;
  const query = useCall("search", { prefix, revision, text, in: where, cursor });
  const mark = (haystack: string) => {
    const at = haystack.toLowerCase().indexOf(text.toLowerCase());
    return at < 0
      ? haystack
      : [haystack.slice(0, at), <mark>{haystack.slice(at, at + text.length)}</mark>, haystack.slice(at + text.length)];
  };
  const actions = (
    <>
      <Tabs label="Search in" param="in" options={["both", "keys", "values"]} current={where} />
      {prefix !== "" && <LinkButton href={linkWith({ prefix: undefined, cursor: undefined })}>Search all keys</LinkButton>}
      <LinkButton href={linkWith({ q: undefined, in: undefined, cursor: undefined })}>
        {(query.data ?? query.error) ? "Close" : "Cancel"}
      </LinkButton>
    </>
  );
  return (
    <Card title={`Results for “${text}”${prefix && ` in ${showKey(prefix)}`}`} actions={actions}>
      <Loaded query={query}>
        {({ matches, cursor: next }) =>
          matches.length === 0 ? (
            <Empty icon="search" title="No matches">
              The search ignores case, and does not support patterns.
            </Empty>
          ) : (
            <>
              <Table label="Matches" columns={["Key", "#Size", "#Revision"]}>
                {matches.map(({ key, excerpt, bytes, modRevision }) => (
                  <tr>
                    <td class="wide">
                      <a href={linkToKey(key)}>
                        <code>{mark(showKey(key))}</code>
                      </a>
                      {excerpt && (
                        <small>
                          <code>{mark(excerpt.replaceAll(/[\p{Cc}\uFFFD]+/gu, " "))}</code>
                        </small>
                      )}
                    </td>
                    <Num>{formatBytes(bytes)}</Num>
                    <Num>{modRevision}</Num>
                  </tr>
                ))}
              </Table>
              <Pager next={next} />
            </>
          )
        }
      </Loaded>
    </Card>
  );
}
