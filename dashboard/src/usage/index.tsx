import { connection, nodes, present, services } from "../live";
import type { PageProps } from "../pages";
import { link } from "../router";
import { Chart } from "../ui/chart";
import { Choice } from "../ui/choice";
import { Empty } from "../ui/empty";
import { Filter, matches, sought } from "../ui/filter";
import { Head } from "../ui/head";
import { size } from "../ui/units";
import { LEAST, NodeCharts, cores } from "./charts";
import { useUsage } from "./follow";
import { CPU, type Figure, MEMORY } from "./history";
import { Days } from "./days";
import "./usage.css";

const MOST = 60; // maximum charts displayed; search finds the rest

interface Item {
  id: string;
  name: string;
  href: string;
  kind: "nodes" | "tasks";
  ids: string[];
}

function items(by: string): Item[] {
  if (by === "nodes")
    return [...nodes.value.values()].map(({ id, name }) => ({
      id,
      name,
      href: link("nodes", id),
      kind: "nodes",
      ids: [id],
    }));
  return [...services.value.values()].map(({ id, name }) => ({
    id,
    name,
    href: link("services", id),
    kind: "tasks",
    ids: (present.value.get(id) ?? []).map((task) => task.id),
  }));
}

/** Renders a chart for each service or node, highest usage first. */
function Each({ by, figure }: { by: string; figure: Figure }) {
  const usage = useUsage();
  const now = ({ kind, ids }: Item): number => ids.reduce((sum, id) => sum + (usage.last(kind, id, figure) ?? 0), 0);
  const found = items(by)
    .filter(({ name }) => matches(sought(), name))
    .map((item) => ({ item, used: now(item) }))
    .sort((a, b) => b.used - a.used);
  if (!found.length) return <Empty title="Nothing matches" />;
  return (
    <div class="usage-each">
      {found.slice(0, MOST).map(({ item }) => (
        <a key={item.id} href={item.href}>
          <Chart
            title={item.name}
            points={usage.sums(item.kind, item.ids, figure)}
            show={figure === CPU ? cores : size}
            least={LEAST[figure]}
          />
        </a>
      ))}
      {found.length > MOST && <p class="hint">The {MOST} that use most. Search for others.</p>}
    </div>
  );
}

export default function Usage({ query }: PageProps) {
  if (connection.value.state === "waiting") return <Head title="Usage" />;
  const all = [...nodes.value.values()];
  const [by, days] = [query.get("of") ?? "", query.get("since") ?? ""];
  const figure = query.get("figure") === "memory" ? MEMORY : CPU;
  const sum = (figure: "cpus" | "memory"): number => all.reduce((total, node) => total + node[figure], 0);
  return (
    <>
      <Head title="Usage">
        <Choice
          label="Since when"
          name="since"
          of={[
            ["", "Now"],
            ["day", "Day"],
            ["week", "Week"],
          ]}
        />
        <Choice
          label="Of what"
          name="of"
          of={[
            ["", "Services"],
            ["nodes", "Nodes"],
          ]}
        />
        <Choice
          label="Which figure"
          name="figure"
          of={[
            ["", "CPU"],
            ["memory", "Memory"],
          ]}
        />
        <Filter label="Search" />
      </Head>
      {days ? (
        <Days key={days} of={by === "nodes" ? "Nodes" : "Services"} figure={figure} days={days === "day" ? 1 : 7} />
      ) : (
        <>
          <NodeCharts nodes={all.map((node) => node.id)} cpus={sum("cpus")} memory={sum("memory")} />
          <Each by={by} figure={figure} />
        </>
      )}
    </>
  );
}
