import { sendJson } from "../api";
import { TERMINAL_STATES, nodeHealth } from "../health";
import { tasksByNode } from "../live";
import { navigate, pageUrl } from "../router";
import { canManage } from "../session";
import type { Node } from "../state";
import { TaskTable } from "../tasks/list";
import { askConfirmation } from "../ui/dialog";
import { EmptyState } from "../ui/empty-state";
import { PropertyList } from "../ui/property-list";
import { PageHeader } from "../ui/page-header";
import { Status } from "../ui/status";
import { Notice } from "../ui/notice";
import { runWithToast } from "../ui/toast";
import { formatCount, formatBytes } from "../ui/units";
import { NodeCharts } from "../usage/charts";
import { updateNode } from "./requests";

async function drain(node: Node, running: number): Promise<void> {
  const text = `Its ${formatCount(running, "task")} end and start on other nodes, and it gets no new ones until you activate it.`;
  if (await askConfirmation({ title: `Drain ${node.name}?`, text, action: "Drain" }))
    await runWithToast(() => updateNode(node.id, { Availability: "drain" }), `${node.name} is being drained.`);
}

async function changeRole(node: Node, role: "manager" | "worker"): Promise<void> {
  const text =
    role === "manager"
      ? "It takes part in every decision of the cluster, and keeps its whole state. An odd number of managers is best."
      : "It leaves the managers. Its tasks run on.";
  const action = role === "manager" ? "Promote" : "Demote";
  if (await askConfirmation({ title: `${action} ${node.name}?`, text, action }))
    await runWithToast(() => updateNode(node.id, { Role: role }), `${node.name} becomes a ${role}.`);
}

async function remove(node: Node): Promise<void> {
  const text = "The cluster forgets it. To come back it has to join again.";
  if (!(await askConfirmation({ title: `Remove ${node.name}?`, text, action: "Remove", danger: true }))) return;
  if (await runWithToast(() => sendJson("DELETE", `/nodes/${node.id}`), `${node.name} is removed.`))
    navigate(pageUrl("nodes"));
}

function Actions({ node, running }: { node: Node; running: number }) {
  const availabilityHandler = (availability: string, successText: string) => () =>
    void runWithToast(() => updateNode(node.id, { Availability: availability }), `${node.name} ${successText}`);
  return (
    <>
      {node.availability !== "active" && (
        <button onClick={availabilityHandler("active", "takes tasks again.")}>Activate</button>
      )}
      {node.availability !== "pause" && (
        <button onClick={availabilityHandler("pause", "gets no new tasks.")}>Pause</button>
      )}
      {node.availability !== "drain" && <button onClick={() => void drain(node, running)}>Drain</button>}
      {node.role === "worker" ? (
        <button onClick={() => void changeRole(node, "manager")}>Promote</button>
      ) : (
        <button onClick={() => void changeRole(node, "worker")}>Demote</button>
      )}
      {node.state === "down" && node.role === "worker" && <button onClick={() => void remove(node)}>Remove</button>}
    </>
  );
}

export function NodeDetail({ node }: { node: Node }) {
  const { tone, label, reason } = nodeHealth(node);
  const tasks = (tasksByNode.value.get(node.id) ?? []).filter((task) => !TERMINAL_STATES.has(task.state));
  return (
    <>
      <PageHeader
        title={node.name}
        breadcrumbs={[{ title: "Nodes", href: pageUrl("nodes") }]}
        note={<Status tone={tone}>{label}</Status>}
      >
        {canManage() && <Actions node={node} running={tasks.length} />}
      </PageHeader>
      {reason && <Notice tone={tone}>{reason}</Notice>}
      <PropertyList
        items={[
          ["Role", node.leader ? "manager, leads" : node.role],
          ["New tasks", { active: "yes", pause: "no (paused)", drain: "no (drained)" }[node.availability]],
          ["Address", <span class="mono">{node.address}</span>],
          ["CPUs", node.cpus],
          ["Memory", formatBytes(node.memory)],
          ["Version", node.version],
          ["Id", <span class="mono">{node.id}</span>],
        ]}
      />
      <NodeCharts nodes={[node.id]} cpus={node.cpus} memory={node.memory} />
      <div class="section-header">
        <h2>{formatCount(tasks.length, "task")}</h2>
      </div>
      {tasks.length ? <TaskTable tasks={tasks} /> : <EmptyState title="No task runs here" />}
    </>
  );
}
