import { nodes, services, tasks } from "../live";
import type { Service } from "../state";
import type { LogSource } from "./view";

const HUE_COUNT = 7;

/** Returns the service name without its stack prefix. */
export const shortName = ({ name, stack }: Service): string => (stack ? name.replace(`${stack}_`, "") : name);

/** Labels a removed task from its full name, such as `shop_web.1.ID`. */
function removedTaskSource(taskName: string): LogSource {
  const text = taskName.replace(/^[^._]*_|\.\w+$/g, "");
  return { name: text, text, title: `Removed task ${taskName}`, hue: 0 };
}

/**
 * Returns a function that labels a task by its slot, or by its node for global services. `hasManyServices` is true if the log
 * combines several services.
 */
export function createSourceLookup(hasManyServices: boolean): (id: string) => LogSource {
  const cache = new Map<string, LogSource>();
  const seen: string[] = []; // service IDs; each gets its own color if there are several
  return (id) => {
    const cached = cache.get(id);
    if (cached) return cached;
    if (id.includes(".")) return removedTaskSource(id);
    const task = tasks.peek().get(id);
    const service = services.peek().get(task?.service ?? "");
    const node = nodes.peek().get(task?.node ?? "")?.name ?? "?";
    const suffix = task?.slot ? String(task.slot) : task ? node : id.slice(0, 5);
    const short = service && (task?.slot || hasManyServices) ? shortName(service) : "";
    if (task && !seen.includes(task.service)) seen.push(task.service);
    const source = {
      name: short ? (
        <>
          <span class="service">{short}</span>.{suffix}
        </>
      ) : (
        suffix
      ),
      text: short ? `${short}.${suffix}` : suffix,
      title: `Task ${id} on ${node}`,
      hue: (hasManyServices ? seen.indexOf(task?.service ?? "") + 1 : task?.slot || cache.size) % HUE_COUNT,
    };
    if (task) cache.set(id, source);
    return source;
  };
}
