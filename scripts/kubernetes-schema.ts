// Generates the table of field numbers with which the dashboard decodes Kubernetes objects. Run it for a new release of
// Kubernetes, with the directories of the Go modules k8s.io/api and k8s.io/apimachinery (see `go mod download -json`):
//
//   node scripts/kubernetes-schema.ts API_DIRECTORY APIMACHINERY_DIRECTORY
//
// src/dashboard/ui/formats/kubernetes.ts describes the table.
import { readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import protobuf from "protobufjs";
import { filesUnder, root } from "./prepare.ts";

/** Messages that are scalars in JSON. */
const WELL_KNOWN = new Set(["Time", "MicroTime", "Quantity", "IntOrString", "FieldsV1", "RawExtension", "ExtraValue"]);

const definitions = new protobuf.Root();
/** The Go source of each protobuf package. Only its struct tags say how a field appears in JSON. */
const goSources = new Map<string, string>();
const files = process.argv.slice(2).flatMap((directory) => [...filesUnder(directory)]);
for (const file of files.filter((each) => each.endsWith("generated.proto") && !each.includes("testapigroup"))) {
  const siblings = files.filter((each) => path.dirname(each) === path.dirname(file) && /(?<!\.pb|_test)\.go$/.test(each));
  const parsed = protobuf.parse(readFileSync(file, "utf8"), definitions, { keepCase: true });
  goSources.set(`.${parsed.package}`, siblings.map((each) => readFileSync(each, "utf8")).join("\n"));
}
definitions.resolveAll();

const indexes = new Map<protobuf.Type, number>();
const messages: object[] = [];

function addMessage(type: protobuf.Type): string | number {
  if (WELL_KNOWN.has(type.name)) return type.name;
  if (indexes.has(type)) return indexes.get(type)!;
  const fields: Record<number, unknown[]> = {};
  indexes.set(type, messages.push(fields) - 1);
  const [struct = ""] =
    new RegExp(`^type ${type.name} struct \\{\\n[^]*?^\\}`, "m").exec(goSources.get(type.parent!.fullName)!) ?? [];
  for (const field of type.fieldsArray) {
    const tag = new RegExp(`^\\t(\\w[^\`\\n]*)\`.*?json:"([^"]*)".*protobuf:"\\w+,${field.id}[,"]`, "m");
    const [, declaration = "", json = field.name] = tag.exec(struct) ?? [];
    const isOmittedIfZero = json.includes("omitempty") && !declaration.includes("*") && field.resolvedType === null;
    const mode = field.map ? ["map"] : field.repeated ? ["list"] : isOmittedIfZero ? ["omit"] : [];
    fields[field.id] = [
      json.split(",")[0],
      field.resolvedType === null ? field.type : addMessage(field.resolvedType as protobuf.Type),
      ...mode,
    ];
  }
  return indexes.get(type)!;
}

addMessage(definitions.lookupType("k8s.io.apimachinery.pkg.apis.meta.v1.PartialObjectMetadata"));
const kinds: Record<string, string | number> = {};
for (const [name, source] of goSources) {
  const version = /^\.k8s\.io\.api\.\w+\.(v\d+)$/.exec(name)?.[1];
  if (version === undefined) continue;
  const apiVersion = [/GroupName = "(.*)"/.exec(source)![1], version].filter(Boolean).join("/");
  for (const type of (definitions.lookup(name) as protobuf.Namespace).nestedArray as protobuf.Type[]) {
    // Reviews and templates have metadata too, but are never stored by themselves.
    if (type.fields["metadata"]?.resolvedType?.name === "ObjectMeta" && !/(?:Review|Spec)$/.test(type.name))
      kinds[`${apiVersion} ${type.name}`] = addMessage(type);
  }
}
const lines = messages.map((fields) => JSON.stringify(fields)).join(",\n");
writeFileSync(
  path.join(root, "src/dashboard/ui/assets/kubernetes.json"),
  `{"kinds":${JSON.stringify(kinds)},"messages":[\n${lines}\n]}\n`,
);
