import { getJson } from "../api";
import { stacks } from "../live";
import { canManage } from "../session";
import { ActionButton } from "../ui/action-button";
import { useFetch } from "../ui/data-hooks";
import { askConfirmation } from "../ui/dialog";
import { Table } from "../ui/table";
import { runWithToast, toast } from "../ui/toast";
import { type Variable, removeUndeployedVariables, updateKey, variableKey, variablesPath } from "./requests";

interface UndeployedStack {
  Stack: string;
  Count: number;
}

/** Removes only the variables that the confirmation has named. */
async function removeVariables(stack: string): Promise<void> {
  const all = await getJson<Variable[]>(variablesPath(stack));
  const variables = all.filter(({ InheritedFrom }) => !InheritedFrom); // those of a preview group stay
  const title = `Remove the variables of ${stack}?`;
  const text = `This deletes the values of ${variables.map(variableKey).join(", ")}. Volumes that the stack has left may need them, such as a database's password.`;
  if (!(await askConfirmation({ title, text, nameToType: stack, action: "Remove", danger: true }))) return;
  const keys = variables.map((variable) => updateKey(variable, all));
  await runWithToast(() => removeUndeployedVariables(stack, keys), `Removed the variables of ${stack}.`);
}

/** Lists the stored variables of stacks that were removed, or are not deployed yet. */
export function UndeployedVariables() {
  const [undeployed, , reload] = useFetch<UndeployedStack[]>("/shoal/v1/cluster/undeployed-variables");
  const rows = undeployed?.filter(({ Stack }) => !stacks.value.has(Stack));
  if (!rows?.length) return null;

  const remove = async (stack: string): Promise<void> => {
    await removeVariables(stack).catch((error: Error) => toast(error.message, true));
    await reload();
  };
  const removeCell = ({ Stack }: UndeployedStack) =>
    canManage(Stack) && (
      <ActionButton
        class="small destructive"
        aria-label={`Remove the variables of ${Stack}`}
        onClick={() => remove(Stack)}
      >
        Remove
      </ActionButton>
    );
  return (
    <section aria-label="Variables without a stack">
      <div class="section-header">
        <h2>Variables without a stack</h2>
      </div>
      <p class="hint">The next deploy of a stack with the same name uses them.</p>
      <Table
        label="Variables without a stack"
        rows={rows}
        rowKey={({ Stack }) => Stack}
        columns={[
          { title: "Stack", cell: ({ Stack }) => Stack },
          { title: "Variables", width: "92px", numeric: true, cell: ({ Count }) => Count },
          { title: "", width: "108px", numeric: true, cell: removeCell },
        ]}
      />
    </section>
  );
}
