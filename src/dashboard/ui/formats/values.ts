/** Renders a value as text, JSON, YAML, hex or a Kubernetes object. */
import { parse, stringify } from "yaml";
import { NESTING_MAX, SHOWN_LENGTH_MAX } from "../limits.ts";
import { toHexDump, toPrintable } from "./bytes.ts";
import { decodeKubernetes, isKubernetes, type KubernetesSchema } from "./kubernetes.ts";
import { bestEffort } from "../../../host/best-effort.ts";

export type Format = "Text" | "JSON" | "YAML" | "Hex" | "Kubernetes";

export const isJsonDocument = (text: string) => /^\s*[[{]/.test(text) && bestEffort(() => JSON.parse(text)) !== undefined;

/** Returns the formats that suit a value, best first. */
export function listFormats(bytes: Uint8Array): readonly Format[] {
  if (isKubernetes(bytes)) return ["Kubernetes", "Hex"];
  const text = toPrintable(bytes);
  if (text === undefined) return ["Hex"];
  if (isJsonDocument(text)) return text.length > SHOWN_LENGTH_MAX ? ["JSON", "Text", "Hex"] : ["JSON", "YAML", "Text", "Hex"];
  return /^[\w.-]+:(?: |$)/m.test(text) ? ["YAML", "Text", "Hex"] : ["Text", "Hex"];
}

/** `format` must be one of listFormats(). Rejects if the value turns out to be malformed. */
export async function renderValue(bytes: Uint8Array, format: Format = listFormats(bytes)[0]!): Promise<string> {
  if (format === "Hex") return toHexDump(bytes);
  if (format === "Kubernetes") return toYaml(decodeKubernetes(bytes, await loadKubernetesSchema()));
  const text = toPrintable(bytes)!;
  if (format === "JSON") return indentJson(text);
  return format === "YAML" && isJsonDocument(text)
    ? toYaml(parse(text, { intAsBigInt: true, uniqueKeys: false, mapAsMap: true }))
    : text;
}

const toYaml = (value: unknown) => stringify(value, { lineWidth: 0 });

let kubernetesSchema: KubernetesSchema | undefined;

async function loadKubernetesSchema(): Promise<KubernetesSchema> {
  if (kubernetesSchema !== undefined) return kubernetesSchema;
  const response = await fetch("?file=kubernetes.json");
  if (!response.ok) throw new Error(`cannot load the Kubernetes schema (status ${response.status})`);
  kubernetesSchema = (await response.json()) as KubernetesSchema;
  return kubernetesSchema;
}

/** Changes only white space. JSON.parse() would round large numbers and reorder numeric keys. */
export function indentJson(text: string): string {
  let depth = 0;
  const newline = () => `\n${"  ".repeat(Math.min(depth, NESTING_MAX))}`;
  return text.replaceAll(/"[^"\\]*(?:\\.[^"\\]*)*"|\{\}|\[\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") depth++;
    else if (token === "}" || token === "]") {
      depth--;
      return newline() + token;
    } else if (token !== ",") return token === ":" ? ": " : token.trim();
    return token + newline();
  });
}
