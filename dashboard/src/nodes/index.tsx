import { useState } from "preact/hooks";
import { healthOfNode, connection, isTaskRunning, nodes, tasksByNode } from "../live";
import { type PageProps, pageUrl } from "../router";
import { canCall } from "../session";
import type { Node } from "../state";
import { EmptyState } from "../ui/empty-state";
import { SearchField, matchesSearch, searchText } from "../ui/search-field";
import { LoadingPage } from "../ui/loading";
import { PageHeader } from "../ui/page-header";
import { TONE_RANK, compareNames } from "../ui/order";
import { Table } from "../ui/table";
import { formatCount, formatBytes } from "../ui/units";
import { isNarrow } from "../ui/viewport";
import { NodeDetail } from "./detail";
import { NodeDisk } from "./disk";
import { BALANCE_PATH, RebalanceDialog } from "./rebalance";

const countRunningTasks = (node: Node): number => (tasksByNode.value.get(node.id) ?? []).filter(isTaskRunning).length;

function NodeTable() {
  const rows = [...nodes.value.values()]
    .map((node) => ({ ...node, health: healthOfNode(node), running: countRunningTasks(node) }))
    .filter(({ name, address, role, health }) =>
      matchesSearch(searchText(), name, address, role, health.label, health.reason),
    )
    .sort((a, b) => TONE_RANK[a.health.tone] - TONE_RANK[b.health.tone] || compareNames(a.name, b.name));
  return (
    <Table
      label="Nodes"
      rows={rows}
      rowKey={(node) => node.id}
      columns={[
        {
          title: "Node",
          width: "20%",
          sortKey: (node) => node.name,
          cell: (node) => <a href={pageUrl("nodes", node.id)}>{node.name}</a>,
        },
        { title: "State", status: ({ health }) => health },
        {
          title: "Role",
          width: "96px",
          minViewport: "half",
          sortKey: (node) => node.role,
          cell: (node) => (node.leader ? "leader" : node.role),
        },
        {
          title: "Disk",
          width: isNarrow.value ? "76px" : "116px",
          cell: (node) => node.state === "ready" && <NodeDisk id={node.id} />,
        },
        {
          title: "Tasks",
          width: "72px",
          minViewport: "half",
          numeric: true,
          sortKey: (node) => node.running,
          cell: (node) => node.running,
        },
        {
          title: "CPUs",
          width: "72px",
          numeric: true,
          minViewport: "wide",
          sortKey: (node) => node.cpus,
          cell: (node) => node.cpus,
        },
        {
          title: "Memory",
          width: "90px",
          numeric: true,
          minViewport: "wide",
          sortKey: (node) => node.memory,
          cell: (node) => formatBytes(node.memory),
        },
        {
          title: "Address",
          width: "15%",
          minViewport: "wide",
          cell: (node) => <span class="mono">{node.address}</span>,
        },
      ]}
    />
  );
}

export default function Nodes({ segments: [id] }: PageProps) {
  const [balancing, setBalancing] = useState(false);
  if (connection.value.state === "waiting") return <LoadingPage title="Nodes" />;
  const node = id === undefined ? undefined : nodes.value.get(id);
  if (node) return <NodeDetail key={node.id} node={node} />;
  return (
    <>
      <PageHeader title="Nodes" note={<span class="hint">{formatCount(nodes.value.size, "node")}</span>}>
        <SearchField label="Search nodes" />
        {nodes.value.size > 1 && canCall(`POST ${BALANCE_PATH}`) && (
          <button onClick={() => setBalancing(true)}>Rebalance</button>
        )}
      </PageHeader>
      {balancing && <RebalanceDialog onClose={() => setBalancing(false)} />}
      {id !== undefined && <EmptyState title="Node not found" />}
      <NodeTable />
    </>
  );
}
