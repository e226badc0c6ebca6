/** Pure functions that compute a status label, tone and reason for tasks, services and nodes. */
import type { Node, Service, Task } from "./state";
import type { Tone } from "./ui/mark";

export const ENDED = new Set(["complete", "shutdown", "failed", "rejected", "orphaned", "remove"]);

export interface Health {
  tone: Tone;
  word: string;
  why: string;
}

export function nodeHealth(node: Node): Health {
  const why = node.reason;
  if (node.state !== "ready") return { tone: "bad", word: node.state, why: why || "It does not answer the managers." };
  if (why) return { tone: "warn", word: "ready", why };
  if (node.availability === "drain") return { tone: "off", word: "drained", why };
  if (node.availability === "pause") return { tone: "off", word: "paused", why };
  return { tone: "good", word: "ready", why };
}

/** Returns a task's status. `node` is the node it is assigned to, if known. */
export function taskHealth(task: Task, node?: Node): Health {
  const why = task.error;
  switch (task.state) {
    case "running":
      if (node && node.state !== "ready")
        return { tone: "bad", word: "lost", why: `Its node ${node.name} is ${node.state}.` };
      if (task.desired !== "running") return { tone: "off", word: "stopping", why };
      if (task.healthy === false)
        return { tone: "warn", word: "unhealthy", why: why || "Its health check does not pass." };
      return { tone: why ? "warn" : "good", word: "running", why };
    case "failed":
    case "rejected":
      return { tone: "bad", word: task.state, why };
    case "complete":
      return { tone: "off", word: "complete", why };
    case "shutdown":
    case "orphaned":
    case "remove":
      return { tone: "off", word: task.state === "shutdown" ? "stopped" : task.state, why };
    default:
      return { tone: why ? "warn" : "busy", word: task.state, why };
  }
}

export interface ServiceHealth extends Health {
  running: number; // includes tasks that completed successfully
  wanted: number;
}

/**
 * Returns a service's status as reported by the managers. Managers one release older report none, so it is then
 * computed from `tasks`, the service's `present` tasks.
 */
export function serviceHealth(service: Service, tasks: readonly Task[]): ServiceHealth {
  const { state, why, wanted, done, ...rest } = service.health ?? counted(service, tasks);
  const running = rest.running + done;
  const update = service.update?.state ?? "";
  const say = (tone: Tone, word: string): ServiceHealth => ({ running, wanted, tone, word, why });
  if (service.stopped) return say(state === "well" ? "off" : "busy", state === "well" ? "stopped" : "stopping");
  if (service.next && state === "well") return say(why ? "warn" : "good", rest.running ? "running" : "scheduled");
  if (!wanted) return say("off", service.wanted === 0 ? "scaled to 0" : "no node");
  if (service.trial?.asked) return say("warn", "to approve");
  if (state === "well") return say("good", done === wanted ? "complete" : "running");
  if (state === "changing") {
    if (update === "rollback_started") return say("busy", "rolling back");
    return say("busy", update === "updating" ? update : "starting");
  }
  if (update.endsWith("paused")) return say("bad", update.replace("_", " ").replace(/^paused/, "update paused"));
  const most = wanted > 2 && running * 2 > wanted; // with a majority running, most users are unaffected
  if (state === "failing")
    return { ...say(most ? "warn" : "bad", state), why: why.replace(/^its tasks keep failing: /, "") };
  if (running >= wanted) return say("warn", "running");
  return say(most ? "warn" : "bad", running ? "incomplete" : "down");
}

function counted(service: Service, tasks: readonly Task[]): NonNullable<Service["health"]> {
  const [running, done] = ["running", "complete"].map((word) => tasks.filter(({ state }) => state === word).length);
  const wanted = service.wanted ?? tasks.length;
  return { state: running! + done! < wanted ? "changing" : "well", why: "", wanted, running: running!, done: done! };
}
