import { useEffect, useState } from "preact/hooks";
import { useLoaded } from "../ui/load";
import { duration, now } from "../ui/time";
import { compose } from "./yaml";

interface Revision {
  Number: number;
  At: string;
  By?: string;
  Note?: string;
  Project: Record<string, object>;
}

interface Props {
  name: string;
  /** The current revision number. A change reloads the list and keeps the selection. */
  revision: number;
  onText: (text: string) => void;
  onRollback: (to: number) => void;
}

/** Lists a stack's revisions, which the user can edit or roll back to. */
export function Past({ name, revision: present, onText, onRollback }: Props) {
  const [stack, , again] = useLoaded<{ Revisions: Revision[] }>(`/shoal/v1/cluster/stacks/${encodeURIComponent(name)}`);
  const [chosen, setChosen] = useState(0);
  const newest = stack?.Revisions.at(-1)?.Number ?? present;
  useEffect(() => {
    if (newest !== present) void again();
  }, [newest, present, again]);
  const all = [...(stack?.Revisions ?? [])].reverse();
  const revision = all.find((one) => one.Number === chosen) ?? all[0];
  if (!revision) return null;
  return (
    <div class="deploy-past">
      <select
        aria-label="Revision"
        value={revision.Number}
        onChange={(event) => setChosen(Number(event.currentTarget.value))}
      >
        {all.map(({ Number: number, At, By, Note }, index) => (
          <option key={number} value={number}>
            {[`Revision ${number}${index ? "" : " (present)"}`, By, ago(At), Note].filter(Boolean).join(" · ")}
          </option>
        ))}
      </select>
      <button type="button" onClick={() => onText(compose(revision.Project))}>
        Edit its file
      </button>
      <button type="button" disabled={revision === all[0]} onClick={() => onRollback(revision.Number)}>
        Plan going back
      </button>
    </div>
  );
}

function ago(at: string): string {
  const text = duration(now.peek() - Date.parse(at) / 1000);
  return text === "now" ? text : `${text} ago`;
}
