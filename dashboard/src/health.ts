/** Pure functions that label the states of tasks, services and nodes. Problems come from the managers' findings. */
import { describeFinding } from "./findings/causes";
import { type Finding, findingTone } from "./findings/finding";
import type { Node, Service, Task } from "./state";
import type { Tone } from "./ui/status";

export const TERMINAL_STATES = new Set(["complete", "shutdown", "failed", "rejected", "orphaned", "remove"]);

export interface Health {
  tone: Tone;
  label: string;
  reason: string;
  findings?: readonly Finding[];
}

type State = Pick<Health, "tone" | "label">;

/** Gives a status the tone and reason of its subject's most severe finding. */
export function applyFindings(status: Health, findings: readonly Finding[]): Health {
  const worst = findings.find(({ InProgress }) => !InProgress);
  if (!worst) return status;
  const label = status.tone === "good" && worst.Level === "error" ? "failing" : status.label;
  return { tone: findingTone(worst), label, reason: describeFinding(worst), findings };
}

export function nodeHealth(node: Node, findings: readonly Finding[]): Health {
  // A replaced node can remain in the list under the same name. Only the one that is down has the `nodes` finding.
  const own = findings.filter(({ Check }) => (Check === "nodes") === (node.state === "down"));
  return applyFindings({ ...describeNodeState(node), reason: node.reason }, own);
}

function describeNodeState(node: Node): State {
  if (node.state !== "ready") return { tone: "off", label: node.state };
  if (node.availability === "drain") return { tone: "off", label: "drained" };
  if (node.availability === "pause") return { tone: "off", label: "paused" };
  return { tone: "good", label: "ready" };
}

/** Returns a task's status. `node` is the node it is assigned to, if known. */
export function taskHealth(task: Task, node?: Node): Health {
  const reason = task.error || (task.stopped_because ? `Stopped because ${task.stopped_because}.` : "");
  switch (task.state) {
    case "running":
      if (node && node.state !== "ready")
        return { tone: "bad", label: "lost", reason: `Node ${node.name} is ${node.state}.` };
      if (task.desired !== "running") return { tone: "off", label: "stopping", reason };
      if (task.healthy === false)
        return { tone: "warn", label: "unhealthy", reason: reason || "The health check is failing." };
      return { tone: reason ? "warn" : "good", label: "running", reason };
    case "failed":
    case "rejected":
      return { tone: "bad", label: task.state, reason };
    case "complete":
      return { tone: "off", label: "complete", reason };
    case "shutdown":
    case "orphaned":
    case "remove":
      return { tone: "off", label: task.state === "shutdown" ? "stopped" : task.state, reason };
    case "ready": // created, but held back by a restart delay or a dependency
      if (task.retrying) return { tone: "warn", label: "restarting", reason };
      return { tone: reason ? "warn" : "busy", label: "waiting", reason };
    default:
      return { tone: reason ? "warn" : "busy", label: task.state, reason };
  }
}

export interface ServiceHealth extends Health {
  running: number; // includes tasks that completed successfully
  desired: number;
}

export function serviceHealth(service: Service, findings: readonly Finding[]): ServiceHealth {
  const { why, wanted, running, done } = service.health;
  const status = applyFindings({ ...describeServiceState(service), reason: why }, findings);
  return { ...status, running: running + done, desired: wanted };
}

export function isInMaintenance(service: Service): boolean {
  return !!(service.maintenance || service.maintenance_routes?.length);
}

function describeServiceState(service: Service): State {
  const { state, wanted, running, done } = service.health;
  const isSettled = state === "well";
  if (service.stopped) return isSettled ? { tone: "off", label: "stopped" } : { tone: "busy", label: "stopping" };
  if (service.excused) return { tone: "off", label: "failed" };
  if (service.next && isSettled) return { tone: "good", label: running ? "running" : "scheduled" };
  if (!wanted) return { tone: "off", label: service.wanted === 0 ? "scaled to 0" : "no eligible node" };
  if (service.trial?.asked) return { tone: "busy", label: "awaiting approval" };
  if (isSettled && isInMaintenance(service)) return { tone: "off", label: "in maintenance" };
  if (isSettled) return { tone: "good", label: done === wanted ? "complete" : "running" };
  return { tone: "busy", label: describeUnsettledService(service) };
}

function describeUnsettledService({ health, update }: Service): string {
  if (update?.state === "paused") return "update paused";
  if (update?.state === "rollback_paused") return "rollback paused";
  if (health.state === "failing") return "failing";
  if (health.state !== "changing") return health.running ? "degraded" : "down";
  if (update?.state === "rollback_started") return "rolling back";
  return update?.state === "updating" ? "updating" : "starting";
}
