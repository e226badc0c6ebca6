import { FindingNotices } from "../findings/list";
import { sendJson } from "../api";
import { TERMINAL_STATES } from "../health";
import { healthOfNode, tasksByNode } from "../live";
import { navigate, pageUrl } from "../router";
import { canManage } from "../session";
import type { Node } from "../state";
import { TaskTable } from "../tasks/list";
import { ActionButton } from "../ui/action-button";
import { askConfirmation } from "../ui/dialog";
import { EmptyState } from "../ui/empty-state";
import { PropertyList } from "../ui/property-list";
import { PageHeader } from "../ui/page-header";
import { Status } from "../ui/status";
import { runWithToast } from "../ui/toast";
import { formatCount, formatBytes } from "../ui/units";
import { NodeCharts } from "../usage/charts";
import { NodeDisk } from "./disk";
import { fetchDataLoss, fetchDrainWarnings, updateNode } from "./requests";

async function drain(node: Node): Promise<void> {
  const harms = await fetchDrainWarnings(node.id);
  const text = [
    harms.length ? "Tasks that cannot move to another node stop." : "Its services can all continue on other nodes.",
    "The node receives no new tasks until you activate it.",
  ].join(" ");
  const danger = harms.length > 0;
  if (await askConfirmation({ title: `Drain ${node.name}?`, text, harms, action: "Drain", danger }))
    await runWithToast(() => updateNode(node.id, { Availability: "drain" }), `Draining ${node.name}.`);
}

async function changeRole(node: Node, role: "manager" | "worker"): Promise<void> {
  const text =
    role === "manager"
      ? "The node joins the Raft quorum and stores the full cluster state. An odd number of managers is recommended."
      : "The node leaves the Raft quorum and becomes a worker. Its tasks keep running.";
  const action = role === "manager" ? "Promote" : "Demote";
  if (await askConfirmation({ title: `${action} ${node.name}?`, text, action }))
    await runWithToast(() => updateNode(node.id, { Role: role }), `Changing the role of ${node.name} to ${role}.`);
}

async function remove(node: Node): Promise<void> {
  const { Warnings, Notes = [] } = await fetchDataLoss(node.id);
  const harms = Warnings.filter((warning) => !Notes.includes(warning));
  const text = [
    "The node will be removed from the cluster. To use it again, it must rejoin.",
    ...Notes.map((note) => `Warning: ${note}.`),
  ].join(" ");
  if (!(await askConfirmation({ title: `Remove ${node.name}?`, text, harms, action: "Remove", danger: true }))) return;
  if (await runWithToast(() => sendJson("DELETE", `/nodes/${node.id}`), `Removed ${node.name}.`))
    navigate(pageUrl("nodes"));
}

function Actions({ node }: { node: Node }) {
  const availabilityHandler = (availability: string, successText: string) => () =>
    runWithToast(() => updateNode(node.id, { Availability: availability }), `${node.name} ${successText}`);
  return (
    <>
      {node.availability !== "active" && (
        <ActionButton onClick={availabilityHandler("active", "is active and accepts tasks.")}>Activate</ActionButton>
      )}
      {node.availability !== "pause" && (
        <ActionButton onClick={availabilityHandler("pause", "is paused and accepts no new tasks.")}>Pause</ActionButton>
      )}
      {node.availability !== "drain" && <ActionButton onClick={() => drain(node)}>Drain</ActionButton>}
      {node.role === "worker" ? (
        <ActionButton onClick={() => changeRole(node, "manager")}>Promote</ActionButton>
      ) : (
        <ActionButton onClick={() => changeRole(node, "worker")}>Demote</ActionButton>
      )}
      {node.state === "down" && node.role === "worker" && (
        <ActionButton class="destructive" onClick={() => remove(node)}>
          Remove
        </ActionButton>
      )}
    </>
  );
}

export function NodeDetail({ node }: { node: Node }) {
  const health = healthOfNode(node);
  const tasks = (tasksByNode.value.get(node.id) ?? []).filter((task) => !TERMINAL_STATES.has(task.state));
  return (
    <>
      <PageHeader
        title={node.name}
        breadcrumbs={[{ title: "Nodes", href: pageUrl("nodes") }]}
        note={<Status tone={health.tone}>{health.label}</Status>}
      >
        {canManage() && <Actions node={node} />}
      </PageHeader>
      <FindingNotices health={health} />
      <PropertyList
        items={[
          ["Role", node.leader ? "manager (leader)" : node.role],
          ["Availability", { active: "active", pause: "paused", drain: "drained" }[node.availability]],
          ["Address", node.address && <span class="mono">{node.address}</span>],
          ["CPUs", node.cpus],
          ["Memory", formatBytes(node.memory)],
          ["Disk", node.state === "ready" && <NodeDisk id={node.id} />],
          ["Version", node.version],
          ["ID", <span class="mono">{node.id}</span>],
        ]}
      />
      <NodeCharts nodes={[node.id]} cpus={node.cpus} memory={node.memory} />
      <div class="section-header">
        <h2>{formatCount(tasks.length, "task")}</h2>
      </div>
      {tasks.length ? <TaskTable tasks={tasks} /> : <EmptyState title="No tasks on this node" />}
    </>
  );
}
