import { useState } from "preact/hooks";
import { nodeHealth } from "../health";
import { connection, nodes, tasksOfNode } from "../live";
import type { PageProps } from "../pages";
import { link } from "../router";
import { can } from "../session";
import type { Node } from "../state";
import { Empty } from "../ui/empty";
import { Filter, matches, sought } from "../ui/filter";
import { Head } from "../ui/head";
import { Reasoned } from "../ui/mark";
import { RANK, byName } from "../ui/order";
import { Table } from "../ui/table";
import { count, size } from "../ui/units";
import { Detail } from "./detail";
import { BALANCE, Rebalance } from "./rebalance";

const running = (node: Node): number =>
  (tasksOfNode.value.get(node.id) ?? []).filter((task) => task.state === "running").length;

function List() {
  const rows = [...nodes.value.values()]
    .map((node) => ({ ...node, health: nodeHealth(node), running: running(node) }))
    .filter(({ name, address, role, health }) => matches(sought(), name, address, role, health.word, health.why))
    .sort((a, b) => RANK[a.health.tone] - RANK[b.health.tone] || byName(a.name, b.name));
  return (
    <Table
      label="Nodes"
      rows={rows}
      id={(node) => node.id}
      columns={[
        {
          title: "Node",
          width: "24%",
          by: (node) => node.name,
          cell: (node) => <a href={link("nodes", node.id)}>{node.name}</a>,
        },
        {
          title: "State",
          by: (node) => RANK[node.health.tone],
          cell: ({ health }) => <Reasoned {...health} />,
        },
        {
          title: "Role",
          width: "96px",
          show: "half",
          by: (node) => node.role,
          cell: (node) => (node.leader ? "leader" : node.role),
        },
        { title: "Tasks", width: "72px", figure: true, by: (node) => node.running, cell: (node) => node.running },
        {
          title: "CPUs",
          width: "72px",
          figure: true,
          show: "wide",
          by: (node) => node.cpus,
          cell: (node) => node.cpus,
        },
        {
          title: "Memory",
          width: "90px",
          figure: true,
          show: "wide",
          by: (node) => node.memory,
          cell: (node) => size(node.memory),
        },
        { title: "Address", width: "17%", show: "wide", cell: (node) => <span class="mono">{node.address}</span> },
      ]}
    />
  );
}

export default function Nodes({ rest: [id] }: PageProps) {
  const [balancing, setBalancing] = useState(false);
  if (connection.value.state === "waiting") return <Head title="Nodes" />;
  const node = id === undefined ? undefined : nodes.value.get(id);
  if (node) return <Detail key={node.id} node={node} />;
  return (
    <>
      <Head title="Nodes" note={<span class="hint">{count(nodes.value.size, "node")}</span>}>
        <Filter label="Search nodes" />
        {nodes.value.size > 1 && can(`POST ${BALANCE}`) && (
          <button onClick={() => setBalancing(true)}>Rebalance</button>
        )}
      </Head>
      {balancing && <Rebalance onClose={() => setBalancing(false)} />}
      {id !== undefined && <Empty title="There is no such node (any more)" />}
      <List />
    </>
  );
}
