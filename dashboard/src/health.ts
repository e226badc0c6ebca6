/** Pure functions that compute a status label, tone and reason for tasks, services and nodes. */
import { inferRetrying } from "./older-messages";
import type { Node, Service, Task } from "./state";
import type { Tone } from "./ui/status";

export const TERMINAL_STATES = new Set(["complete", "shutdown", "failed", "rejected", "orphaned", "remove"]);

export interface Health {
  tone: Tone;
  label: string;
  reason: string;
}

export function nodeHealth(node: Node): Health {
  const reason = node.reason;
  if (node.state !== "ready")
    return { tone: "bad", label: node.state, reason: reason || "The managers cannot reach this node." };
  if (reason) return { tone: "warn", label: "ready", reason };
  if (node.availability === "drain") return { tone: "off", label: "drained", reason };
  if (node.availability === "pause") return { tone: "off", label: "paused", reason };
  return { tone: "good", label: "ready", reason };
}

/** Returns a task's status. `node` is the node it is assigned to, if known. */
export function taskHealth(task: Task, node?: Node): Health {
  const reason = task.error;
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
      if (task.retrying ?? inferRetrying(reason)) return { tone: "warn", label: "restarting", reason };
      return { tone: reason ? "warn" : "busy", label: "waiting", reason };
    default:
      return { tone: reason ? "warn" : "busy", label: task.state, reason };
  }
}

export interface ServiceHealth extends Health {
  running: number; // includes tasks that completed successfully
  desired: number;
}

/**
 * Returns a service's status as reported by the managers. Managers one release older report none, so it is then
 * computed from `tasks`, the service's current tasks.
 */
export function serviceHealth(service: Service, tasks: readonly Task[]): ServiceHealth {
  const {
    state,
    why: reason,
    wanted: desired,
    done: completed,
    ...rest
  } = service.health ?? healthFromTasks(service, tasks);
  const running = rest.running + completed;
  const update = service.update?.state ?? "";
  const status = (tone: Tone, label: string): ServiceHealth => ({ running, desired, tone, label, reason });
  if (service.stopped) return status(state === "well" ? "off" : "busy", state === "well" ? "stopped" : "stopping");
  if (service.next && state === "well") return status(reason ? "warn" : "good", rest.running ? "running" : "scheduled");
  if (!desired) return status("off", service.wanted === 0 ? "scaled to 0" : "no eligible node");
  const hasMajority = desired > 2 && running * 2 > desired; // with a majority running, most users are unaffected
  if (service.restarts?.CrashLoop && state !== "failed")
    return { ...status(hasMajority ? "warn" : "bad", "failing"), reason: service.restarts.LastError };
  if (service.trial?.asked) return status("warn", "awaiting approval");
  if (state === "well" && service.port_problem)
    return { ...status("warn", "port closed"), reason: service.port_problem };
  if (state === "well") return status("good", completed === desired ? "complete" : "running");
  if (state === "changing") {
    if (update === "rollback_started") return status("busy", "rolling back");
    return status("busy", update === "updating" ? update : "starting");
  }
  if (update.endsWith("paused")) return status("bad", update.replace("_", " ").replace(/^paused/, "update paused"));
  if (state === "failing")
    return { ...status(hasMajority ? "warn" : "bad", state), reason: reason.replace(/^its tasks keep failing: /, "") };
  if (running >= desired) return status("warn", "running");
  return status(hasMajority ? "warn" : "bad", running ? "degraded" : "down");
}

function healthFromTasks(service: Service, tasks: readonly Task[]): NonNullable<Service["health"]> {
  const [running, completed] = ["running", "complete"].map(
    (expected) => tasks.filter(({ state }) => state === expected).length,
  );
  const desired = service.wanted ?? tasks.length;
  return {
    state: running! + completed! < desired ? "changing" : "well",
    why: "",
    wanted: desired,
    running: running!,
    done: completed!,
  };
}
