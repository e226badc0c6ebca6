import { nodes, services, tasks } from "../live";
import type { Service } from "../state";
import type { Writer } from "./view";

const HUES = 7;

/** Returns the service name without its stack prefix. */
export const shortName = ({ name, stack }: Service): string => (stack ? name.replace(`${stack}_`, "") : name);

/**
 * Returns a function that labels a task by its slot, or by its node for global services. `several` is true if the log
 * combines several services.
 */
export function writers(several: boolean): (id: string) => Writer {
  const known = new Map<string, Writer>();
  const seen: string[] = []; // service IDs; each gets its own color if there are several
  return (id) => {
    const found = known.get(id);
    if (found) return found;
    const task = tasks.peek().get(id);
    const service = services.peek().get(task?.service ?? "");
    const node = nodes.peek().get(task?.node ?? "")?.name ?? "?";
    const own = task?.slot ? String(task.slot) : task ? node : id.slice(0, 5);
    const short = service && (task?.slot || several) ? shortName(service) : "";
    if (task && !seen.includes(task.service)) seen.push(task.service);
    const made = {
      name: short ? (
        <>
          <span class={several ? "service" : "service alone"}>{short}</span>.{own}
        </>
      ) : (
        own
      ),
      text: short ? `${short}.${own}` : own,
      title: `Task ${id} on ${node}`,
      hue: (several ? seen.indexOf(task?.service ?? "") + 1 : task?.slot || known.size) % HUES,
    };
    if (task) known.set(id, made);
    return made;
  };
}
