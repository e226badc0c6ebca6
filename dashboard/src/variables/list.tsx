import { useState } from "preact/hooks";
import { canManage } from "../session";
import { ApprovalWarning } from "../stacks/approval-warning";
import type { Stack } from "../state";
import { ActionButton } from "../ui/action-button";
import { useFetch } from "../ui/data-hooks";
import { askConfirmation } from "../ui/dialog";
import { EmptyState } from "../ui/empty-state";
import { Loading } from "../ui/loading";
import { Status } from "../ui/status";
import { RelativeTime } from "../ui/time";
import { runWithToast, toast } from "../ui/toast";
import { ApplyVariablesDialog } from "./apply-dialog";
import { ImportEnvDialog } from "./import-dialog";
import { MASK } from "./masking";
import { type Variable, fetchValues, updateKey, updateVariables, variableKey, variablesPath } from "./requests";
import { SetVariableDialog } from "./set-dialog";

interface ItemProps {
  stack: string;
  variable: Variable;
  keyToUnset: string;
  onEdit: () => void;
  onRemoved: () => void;
}

function VariableItem({ stack, variable, keyToUnset, onEdit, onRemoved }: ItemProps) {
  const { By, At } = variable;
  const label = variableKey(variable);
  const [value, setValue] = useState<string | null>(null);
  const toggleLabel = value === null ? "Show" : "Hide";
  const toggle = async (): Promise<void> => {
    if (value !== null) return setValue(null);
    await fetchValues(stack).then(
      (values) => setValue(values[label] ?? null),
      (error: Error) => toast(error.message, true),
    );
  };
  const remove = async (): Promise<void> => {
    const text = (
      <>
        <ApprovalWarning stack={stack} />
        The stored value will be deleted. The services keep it until you apply the change or deploy.
      </>
    );
    if (!(await askConfirmation({ title: `Remove ${label}?`, text, action: "Remove", danger: true }))) return;
    await runWithToast(() => updateVariables(stack, { Unset: [keyToUnset] }), `Removed ${label}.`);
    onRemoved();
  };
  return (
    <li class="stacks-item">
      <div>
        <p class="stacks-item-heading">
          <strong class="mono">{label}</strong>
          {variable.Unapplied && <Status tone="warn">not applied</Status>}
          <span class="hint">
            <RelativeTime at={Date.parse(At) / 1000} />
            {By && ` by ${By}`}
            {variable.InheritedFrom && `, from group ${variable.InheritedFrom}`}
          </span>
        </p>
        <pre class="stacks-text">{value ?? MASK}</pre>
      </div>
      {canManage(stack) && (
        <span class="actions">
          <ActionButton class="small" aria-label={`${toggleLabel} ${label}`} onClick={toggle}>
            {toggleLabel}
          </ActionButton>
          <button class="small" aria-label={`Change ${label}`} onClick={onEdit}>
            Change
          </button>
          {!variable.InheritedFrom && (
            <ActionButton class="small destructive" aria-label={`Remove ${label}`} onClick={remove}>
              Remove
            </ActionButton>
          )}
        </span>
      )}
    </li>
  );
}

/** Lists and edits a stack's stored variables. */
export function StackVariables({ stack: { name, revision }, isFollowed }: { stack: Stack; isFollowed: boolean }) {
  const [variables, error, reload] = useFetch<Variable[]>(variablesPath(name));
  const [edited, setEdited] = useState<string | null>(null);
  const [isApplying, setIsApplying] = useState(false);
  const [isImporting, setIsImporting] = useState(false);

  if (!variables) return error ? <EmptyState title="Failed to load variables">{error}</EmptyState> : <Loading />;
  return (
    <section>
      {error && <p class="error-text">{error}</p>}
      <div class="stacks-tools">
        <p class="hint">Changes take effect when you apply them, or with the next deploy.</p>
        {canManage(name) && (
          <span class="actions">
            <button onClick={() => setEdited("")}>Add</button>
            <button onClick={() => setIsImporting(true)}>Import</button>
            <button class="primary" onClick={() => setIsApplying(true)}>
              Apply
            </button>
          </span>
        )}
      </div>
      {!variables.length && (
        <EmptyState title="No stored variables">
          Import an env file {canManage(name) && "here, or "}with <code>shoal env import FILE</code>.
        </EmptyState>
      )}
      <ul aria-label="Variables">
        {variables.map((variable) => (
          <VariableItem
            key={`${variableKey(variable)} ${variable.At}`}
            stack={name}
            variable={variable}
            keyToUnset={updateKey(variable, variables)}
            onEdit={() => setEdited(updateKey(variable, variables))}
            onRemoved={reload}
          />
        ))}
      </ul>
      {edited !== null && (
        <SetVariableDialog
          stack={name}
          existing={edited}
          onClose={() => {
            setEdited(null);
            void reload();
          }}
        />
      )}
      {isImporting && (
        <ImportEnvDialog
          stack={name}
          onSaved={({ Added, Changed }) => {
            void reload();
            setIsApplying(revision > 0 && Added.length + Changed.length > 0);
          }}
          onClose={() => setIsImporting(false)}
        />
      )}
      {isApplying && <ApplyVariablesDialog stack={name} isFollowed={isFollowed} onClose={() => setIsApplying(false)} />}
    </section>
  );
}
