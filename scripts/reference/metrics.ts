/** Renders the metrics from a scrape of a server that has every optional part, and from the features' declarations. */
import { mkdtempDisposableSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { pathToFileURL } from "node:url";
import { scopeOf } from "../../src/client/scope/scope.ts";
import { scrapeFeatures } from "../../src/features/metrics.ts";
import { METRICS_ROWS } from "../../src/server/test/etcd-metrics.ts";
import { createTestCluster } from "../../src/testing/index.ts";
import { Engine } from "d-engine";
import { serve } from "d-engine/server";
import { until } from "../../src/host/test/until.ts";
import { code, fillTemplate, table } from "./markdown.ts";

type Row = readonly [name: string, type: string, help: string];

const parseRows = (scrape: string): readonly Row[] =>
  [...scrape.matchAll(/^# HELP (\S+) (.*)\n# TYPE \S+ (\w+)/gm)].map(([, name, help, type]) => [name!, type!, help!]);

const render = (rows: readonly Row[]): string =>
  table(
    ["Metric", "Type", "Meaning"],
    rows.map(([name, ...rest]) => [code(name), ...rest]),
  );

async function scrapeMember(): Promise<{ readonly ofEngine: readonly Row[]; readonly ofServer: readonly Row[] }> {
  using directory = mkdtempDisposableSync(path.join(tmpdir(), "d-engine-reference-"));
  await using engine = await Engine.open({
    dataDir: path.join(directory.path, "data"),
    audit: { to: path.join(directory.path, "audit.log") },
    backup: { url: pathToFileURL(path.join(directory.path, "backup")).href },
    env: false,
  });
  await using server = await serve(engine, { listen: "127.0.0.1:0", serverThreads: 1 });
  const scrapeServer = async (): Promise<string> => await (await fetch(`http://${server.addresses[0]}/metrics`)).text();
  const [ofEngine, ofServer] = await Promise.all(
    [() => engine.metrics(), scrapeServer].map(async (scrape) => {
      // A scrape omits the backup's metrics until the backup has started, and whenever the member responds too late.
      let text = "";
      await until(async () => (text = await scrape()).includes("d_engine_backup_failing"));
      return parseRows(text);
    }),
  );
  return { ofEngine: ofEngine!, ofServer: ofServer! };
}

/** A scrape omits the features' metrics that have no samples, so this asks the features themselves. */
async function listFeatureMetrics(): Promise<readonly (readonly [visibility: string, Row])[]> {
  await using cluster = await createTestCluster({ seed: 1 });
  const parts = await Promise.all(scrapeFeatures(scopeOf(await cluster.leader())).map(async (part) => await part));
  return parts.flat().map(({ visibility, name, type, help }) => [visibility, [`d_engine_${name}`, type, help]]);
}

export async function renderMetrics(): Promise<string> {
  const { ofEngine, ofServer } = await scrapeMember();
  const features = await listFeatureMetrics();
  const ofFeatures = features.map(([, row]) => row);
  const without = (rows: readonly Row[], others: readonly Row[]): readonly Row[] =>
    rows.filter(([name]) => !others.some(([other]) => other === name));
  const withVisibility = (wanted: string): string => render(features.flatMap(([each, row]) => (each === wanted ? [row] : [])));
  const absent = METRICS_ROWS.flatMap(({ names, instead }) =>
    instead === undefined ? [] : [[names.map(code).join(", "), instead]],
  );
  return fillTemplate("metrics.md", {
    member: render(without(ofEngine, ofFeatures)),
    publicFeatures: withVisibility("public"),
    privateFeatures: withVisibility("private"),
    server: render(without(ofServer, [...ofEngine, ...ofFeatures])),
    absent: table(["etcd's metrics", "In d-engine"], absent),
  });
}
