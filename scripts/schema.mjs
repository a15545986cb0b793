// Generates src/wire/schema/tables.ts from the .proto files in src/wire/proto. The tables drive the
// codecs, JSON mapping, reflection and handlers. With `--check`, writes nothing and fails if the
// file is out of date.
import { readFileSync, readdirSync, writeFileSync } from "node:fs";
import path from "node:path";
import protobuf from "protobufjs";
import { root } from "./prepare.mjs";

const protoDirectory = path.join(root, "src/wire/proto");
const target = path.join(root, "src/wire/schema/tables.ts");

/** A table entry that fits within this width is emitted on one line. */
const LINE_MAX = 140;

const types = new protobuf.Root();
/** The files with their packages and imports, in dependency order. */
const files = new Map();
function read(name) {
  if (files.has(name)) return;
  const parsed = protobuf.parse(readFileSync(path.join(protoDirectory, name), "utf8"), types, { keepCase: true });
  const imports = parsed.imports ?? [];
  for (const imported of imports) read(imported);
  files.set(name, { name, package: parsed.package, imports });
}
// This is also the order of services in the docs, and most readers want those of rpc.proto.
for (const name of ["rpc.proto", ...readdirSync(protoDirectory).sort()]) read(name);
types.resolveAll();

const nameOf = (type) => type.fullName.slice(1);
const quoted = (text) => JSON.stringify(text);

/** Returns a field's type in the notation of messages.ts. An unsupported type fails to compile. */
function typeOf(field) {
  if (field.map) return "map";
  const isOptional = field.options?.proto3_optional === true;
  const label = field.repeated ? "repeated " : isOptional ? "optional " : "";
  const { resolvedType } = field;
  if (resolvedType !== null)
    return `${label}${resolvedType instanceof protobuf.Enum ? "enum" : "message"} ${nameOf(resolvedType)}`;
  return `${label}${field.type}${field.options?.jstype === "JS_STRING" ? " id" : ""}`;
}

function fieldRow(field) {
  // The parser represents an optional field as a synthetic single-member oneof.
  const isInOneof = field.partOf !== null && field.options?.proto3_optional !== true;
  return `${field.name}: [${field.id}, ${quoted(typeOf(field))}${isInOneof ? `, ${quoted(field.partOf.name)}` : ""}]`;
}

function methodRow(method) {
  if (method.requestStream && !method.responseStream)
    throw new Error(`${method.name}: client-streaming methods are not supported`);
  const kind = method.requestStream ? "bidi" : method.responseStream ? "serverStream" : "unary";
  return `${method.name}: [${[kind, nameOf(method.resolvedRequestType), nameOf(method.resolvedResponseType)].map(quoted).join(", ")}]`;
}

/** Yields the declarations of a package or message, recursively. */
function* declaredIn(parent) {
  for (const each of parent.nestedArray) {
    if (each instanceof protobuf.Type || each instanceof protobuf.Enum || each instanceof protobuf.Service) yield each;
    if (each instanceof protobuf.Type) yield* declaredIn(each);
  }
}

function table(comment, name, kind, rowsOf) {
  const declared = [...files.values()]
    .flatMap((file) => [...declaredIn(types.lookup(file.package))])
    .filter((each) => each instanceof kind);
  const entries = declared.map((each) => {
    const rows = rowsOf(each);
    const line = `  ${quoted(nameOf(each))}: {${rows.length === 0 ? "" : ` ${rows.join(", ")} `}},\n`;
    return line.length <= LINE_MAX ? line : `  ${quoted(nameOf(each))}: {\n${rows.map((row) => `    ${row},\n`).join("")}  },\n`;
  });
  return `/** ${comment} */\nexport const ${name} = {\n${entries.join("")}} as const;\n`;
}

const text = `/**
 * The tables of the .proto files in ../proto. \`node scripts/schema.mjs\` writes this file. To
 * change it, change the .proto files.
 */

/** The files with their packages and imports. A file comes after the files that it imports. */
export const PROTO_FILES = [
${[...files.values()].map((file) => `  { name: ${quoted(file.name)}, package: ${quoted(file.package)}, imports: [${file.imports.map(quoted).join(", ")}] },\n`).join("")}] as const;

${table("All messages, by fully qualified name. messages.ts explains the rows.", "PROTO_MESSAGES", protobuf.Type, (type) => type.fieldsArray.map(fieldRow))}
${table("All enums, by fully qualified name.", "PROTO_ENUMS", protobuf.Enum, ({ values }) => Object.entries(values).map(([name, number]) => `${name}: ${number}`))}
${table("All services, by fully qualified name. Each method lists its kind, request type and response type.", "SERVICES", protobuf.Service, ({ methodsArray }) => methodsArray.map(methodRow))}`;

if (!process.argv.includes("--check")) writeFileSync(target, text);
else if (readFileSync(target, "utf8").replaceAll("\r\n", "\n") !== text) {
  process.stderr.write(`${path.relative(root, target)} is out of date with the .proto files: run \`node scripts/schema.mjs\`\n`);
  process.exitCode = 1;
}
