/** `cert` creates a CA and issues certificates for members and clients. */
import { Option } from "commander";
import { parseInteger, OUTPUT_OPTION, defineCommand, type CommandLine, type CliCommand, type CommandResult } from "../command.ts";
import { EXIT, ExitError, usageError } from "../exit.ts";
import { formatTable } from "../output.ts";
import type { CertificateDirectory, IssuedCertificate, CertificateSubject } from "../certificates/certificate-directory.ts";
import { parseAddress } from "../../host/network/address.ts";
import { DAY_MS } from "../../host/time/time-units.ts";
import { CERTIFICATE_VALIDITY_DAYS_DEFAULT } from "../limits.ts";

/** Maximum validity of a generated certificate: ten years, beyond which a value is probably a typo. */
const CERTIFICATE_DAYS_MAX = 3_650;
const DEFAULT_DIRECTORY = "certs";
/** Hosts at which local clients reach a member. */
const LOCAL_HOSTS: readonly string[] = ["localhost", "127.0.0.1", "::1"];

const DIRECTORY_OPTION = new Option("--dir <dir>", `Certificate directory. Default: ${DEFAULT_DIRECTORY}`);
const DAYS_OPTION = new Option(
  "--days <days>",
  `Certificate validity period, in days. Default: ${CERTIFICATE_VALIDITY_DAYS_DEFAULT}`,
).argParser(parseInteger);

/** Imported lazily, so that only these commands load the X.509 library. */
async function openDirectory(line: CommandLine): Promise<CertificateDirectory> {
  const { CertificateDirectory: Directory } = await import("../certificates/certificate-directory.ts");
  return new Directory(line.text("dir") ?? DEFAULT_DIRECTORY);
}

function parseValidityMs(line: CommandLine): number {
  return (line.number("days", { min: 1, max: CERTIFICATE_DAYS_MAX }) ?? CERTIFICATE_VALIDITY_DAYS_DEFAULT) * DAY_MS;
}

function describeCertificates(issued: readonly IssuedCertificate[]): CommandResult {
  const json = issued.map(({ name, kind, hosts, expires }) => ({ name, kind, hosts, expires: expires.toISOString() }));
  if (json.length === 0) return { json, text: "", isNegative: true };
  const rows = json.map(({ name, kind, hosts, expires }) => [name, kind, expires.slice(0, 10), hosts.join(",")]);
  return { json, text: formatTable([["name", "kind", "expires", "hosts"], ...rows]) };
}

const create = defineCommand("cert create [who...]", [DIRECTORY_OPTION, DAYS_OPTION, OUTPUT_OPTION])
  .description("Issue a certificate for each named member and client. A certificate authority (CA) is created if none exists.")
  .notes(
    "For a member or other server, pass NAME=HOST,... " +
      "with every host name and address it is reached at. For a client, pass NAME.",
    "Copy DIR/NAME to NAME's machine. It contains ca.pem, cert.pem and key.pem, for both peer and client connections.",
    "DIR/root-ca.pem signs certificates. Anyone who has it can create a member, so do not copy it to other machines.",
  )
  .runs(async (line) => {
    if (line.rest.length === 0)
      throw usageError("specify members and clients, for example: n1=10.0.0.1 n2=10.0.0.2 n3=10.0.0.3 backup");
    const requests = line.rest.map(parseCertificateRequest);
    const validityMs = parseValidityMs(line);
    const directory = await openDirectory(line);
    for (const { name } of requests) {
      if (requests.filter((item) => item.name === name).length > 1) throw usageError(`duplicate name ${name}`);
      if (directory.has(name))
        throw new ExitError(EXIT.rejected, `${name} already has a certificate: renew it, or remove its directory first`);
    }
    for (const request of requests) directory.create(request, validityMs);
    return describeCertificates(directory.list().filter(({ name }) => requests.some((item) => item.name === name)));
  });

const renew = defineCommand("cert renew", [DIRECTORY_OPTION, DAYS_OPTION, OUTPUT_OPTION])
  .description("Renew certificates that are in the last third of their validity period.")
  .notes("Keys are unchanged, so only cert.pem needs to be copied. Servers reload it within seconds, or immediately on SIGHUP.")
  .option("--all", "Renew all certificates")
  .runs(async (line, io) => {
    const validityMs = parseValidityMs(line);
    const directory = await openDirectory(line);
    const due = directory.list().filter((issued) => line.flag("all") || issued.isRenewalDue);
    for (const issued of due) directory.renew(issued, validityMs);
    if (due.length === 0) io.printStderr("no certificates are due for renewal");
    const names = due.map(({ name }) => name);
    return { ...describeCertificates(directory.list().filter(({ name }) => names.includes(name))), isNegative: false };
  });

const list = defineCommand("cert list", [DIRECTORY_OPTION, OUTPUT_OPTION])
  .description("List certificates and their expiration dates. Exits with status 1 if there are none.")
  .runs(async (line) => describeCertificates((await openDirectory(line)).list()));

/** Instructions printed after each step. */
const NEXT_STEP_HINTS: Readonly<Record<string, string>> = {
  add: "ca.pem now trusts both the old and the new CA. Copy it to every member and client, then run: d-engine cert rotate-ca use",
  use:
    "all certificates were reissued by the new CA. " +
    "Copy cert.pem to every member and client, then run: d-engine cert rotate-ca drop",
  drop: "ca.pem now trusts only the new CA. Copy it to every member and client",
};

const rotateCa = defineCommand("cert rotate-ca <step>", [DIRECTORY_OPTION])
  .description("Rotate the certificate authority without downtime, in three steps: add, use, drop.")
  .notes("Each step prints the files to copy to all members and clients before the next step.")
  .runs(async (line, io) => {
    const step = line.positional("step");
    const hint = Object.hasOwn(NEXT_STEP_HINTS, step) ? NEXT_STEP_HINTS[step] : undefined;
    if (hint === undefined)
      throw usageError(`STEP must be one of ${Object.keys(NEXT_STEP_HINTS).join(", ")}, not ${JSON.stringify(step)}`);
    const directory = await openDirectory(line);
    if (step === "add") directory.addCa();
    else if (step === "use") directory.switchCa();
    else directory.dropCa();
    io.printStderr(hint);
    return EXIT.ok;
  });

export const certsCommands: readonly CliCommand[] = [create, renew, list, rotateCa];

/** Parses "n1=10.0.0.1,db-1.example", or a bare client name. */
function parseCertificateRequest(text: string): CertificateSubject {
  const [, name, list = ""] = /^([\w][\w.-]{0,63})(?:=(.+))?$/.exec(text) ?? [];
  if (name === undefined)
    throw usageError(`invalid argument ${JSON.stringify(text)}: expected NAME=HOST,... for a server or NAME for a client`);
  if (list === "") return { name, kind: "client", hosts: [] };
  const hosts = list.split(",").map((item) => parseHost(item.trim()));
  return { name, kind: "server", hosts: [...new Set([...hosts, ...LOCAL_HOSTS])] };
}

/** Extracts the host from a host name, an address, or a URL as in bootstrap. */
function parseHost(text: string): string {
  const address = text.replace(/^https?:\/\//, "");
  const host = (parseAddress(address) ?? parseAddress(`${address}:0`) ?? parseAddress(`[${address}]:0`))?.host;
  // Allow wildcard names, which the pods of a StatefulSet need.
  const wildcard = address.startsWith("*.") ? parseAddress(`${address.slice(2)}:0`)?.host : undefined;
  if (host === undefined && wildcard === undefined) throw usageError(`invalid host name or address ${JSON.stringify(text)}`);
  return host ?? `*.${wildcard}`;
}
