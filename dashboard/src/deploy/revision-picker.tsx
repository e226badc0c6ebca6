import { useEffect, useState } from "preact/hooks";
import { getJson } from "../api";
import { type Revision, type StackDetails, stackPath } from "../stacks/history";
import { ActionButton } from "../ui/action-button";
import { useFetch } from "../ui/data-hooks";
import { formatAge } from "../ui/time";
import { toast } from "../ui/toast";
import { findEditedRevision } from "./outcome";
import { toComposeYaml } from "./yaml";
import { useStoredValues, variablesPath } from "../variables/requests";
import { maskSettings } from "../variables/masking";

interface Props {
  name: string;
  /** If set, the revision that is in effect is loaded into the editor as soon as it arrives. */
  autoLoad: boolean;
  /** `base` is the revision that the text's references and env files need. */
  onEdit: (text: string, maskedText: string, base: number) => void;
  onRollback: (to: number) => void;
}

/** Lists a stack's revisions, which the user can edit or roll back to. */
export function RevisionPicker({ name, autoLoad, onEdit, onRollback }: Props) {
  const [stack] = useFetch<StackDetails>(stackPath(name));
  const [selected, setSelected] = useState(0);
  const stored = useStoredValues(name);
  const load = async ({ Number: number }: Revision, signal?: AbortSignal): Promise<void> => {
    const path = `${variablesPath(name)}/values?files=1&revision=${number}`;
    const { Editable } = await getJson<{ Editable: { Project: Record<string, object> } }>(path);
    if (signal?.aborted) return;
    const masked = toComposeYaml(Editable.Project, (unmasked) => maskSettings(unmasked, stored ?? []));
    onEdit(toComposeYaml(Editable.Project), masked, number);
  };
  const edit = (revision: Revision, signal?: AbortSignal): Promise<void> =>
    load(revision, signal).catch((error: unknown) =>
      toast(error instanceof Error ? error.message : String(error), true),
    );
  const newest = stack?.Revisions.at(-1);
  const inEffect = stack ? findEditedRevision(stack) : undefined;
  useEffect(() => {
    const stop = new AbortController();
    if (autoLoad && inEffect && stored) void edit(inEffect, stop.signal);
    return () => stop.abort(); // a late response must not replace what the user has typed
  }, [autoLoad, stack, stored]);
  const revisions = [...(stack?.Revisions ?? [])].reverse();
  const revision = revisions.find((candidate) => candidate.Number === selected) ?? inEffect;
  if (!revision || !stored) return null;
  const describeRole = (number: number): string => {
    if (number === newest?.Number) return " (current)";
    return number === inEffect?.Number ? " (serving)" : "";
  };
  return (
    <div class="deploy-revisions">
      <select
        aria-label="Revision"
        value={revision.Number}
        onChange={(event) => setSelected(Number(event.currentTarget.value))}
      >
        {revisions.map(({ Number: number, Status, At, By, Note }) => (
          <option key={number} value={number}>
            {[`Revision ${number}${describeRole(number)}`, Status, By, formatAge(Date.parse(At) / 1000), Note]
              .filter(Boolean)
              .join(" · ")}
          </option>
        ))}
      </select>
      <ActionButton onClick={() => edit(revision)}>Load into editor</ActionButton>
      <button type="button" disabled={revision === revisions[0]} onClick={() => onRollback(revision.Number)}>
        Preview rollback
      </button>
    </div>
  );
}
