import { useEffect, useState } from "preact/hooks";
import { type Revision, stackPath } from "../stacks/history";
import { useFetch } from "../ui/data-hooks";
import { formatAge } from "../ui/time";
import { toComposeYaml } from "./yaml";
import { useStoredValues } from "../variables/requests";
import { maskSettings } from "../variables/masking";

interface RevisionWithProject extends Revision {
  Project: Record<string, object>;
}

interface Props {
  name: string;
  /** The current revision number. A change reloads the list and keeps the selection. */
  revision: number;
  /** If set, the current revision is loaded into the editor as soon as it arrives. */
  autoLoad: boolean;
  onEdit: (text: string, maskedText: string) => void;
  onRollback: (to: number) => void;
}

/** Lists a stack's revisions, which the user can edit or roll back to. */
export function RevisionPicker({ name, revision: currentRevision, autoLoad, onEdit, onRollback }: Props) {
  const [stack, , reload] = useFetch<{ Revisions: RevisionWithProject[] }>(stackPath(name));
  const [selected, setSelected] = useState(0);
  const stored = useStoredValues(name);
  const edit = ({ Project }: RevisionWithProject): void =>
    onEdit(
      toComposeYaml(Project),
      toComposeYaml(Project, (project) => maskSettings(project, stored ?? [])),
    );
  const newest = stack?.Revisions.at(-1)?.Number ?? currentRevision;
  useEffect(() => {
    if (newest !== currentRevision) void reload();
  }, [newest, currentRevision, reload]);
  useEffect(() => {
    const current = stack?.Revisions.at(-1);
    if (autoLoad && current && stored) edit(current);
  }, [autoLoad, stack, stored]);
  const revisions = [...(stack?.Revisions ?? [])].reverse();
  const revision = revisions.find((candidate) => candidate.Number === selected) ?? revisions[0];
  if (!revision || !stored) return null;
  return (
    <div class="deploy-revisions">
      <select
        aria-label="Revision"
        value={revision.Number}
        onChange={(event) => setSelected(Number(event.currentTarget.value))}
      >
        {revisions.map(({ Number: number, Status, At, By, Note }, index) => (
          <option key={number} value={number}>
            {[`Revision ${number}${index ? "" : " (current)"}`, Status, By, formatAge(Date.parse(At) / 1000), Note]
              .filter(Boolean)
              .join(" · ")}
          </option>
        ))}
      </select>
      <button type="button" onClick={() => edit(revision)}>
        Load into editor
      </button>
      <button type="button" disabled={revision === revisions[0]} onClick={() => onRollback(revision.Number)}>
        Preview rollback
      </button>
    </div>
  );
}
