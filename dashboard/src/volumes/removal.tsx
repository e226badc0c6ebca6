import { sendJson } from "../api";
import { askConfirmation } from "../ui/dialog";
import { Notice } from "../ui/notice";
import { runWithToast } from "../ui/toast";
import { VOLUMES_PATH } from "./use-volumes";

type Outcome = "removed" | "pending" | "kept";

/** Asks for confirmation, and removes a volume from all nodes. `warnings` name what would delay that. */
export async function removeVolume(name: string, loss: string, warnings: readonly string[]): Promise<Outcome> {
  const text = (
    <>
      {warnings.map((warning) => (
        <Notice key={warning} tone="warn">
          {warning}
        </Notice>
      ))}
      {loss}
    </>
  );
  if (!(await askConfirmation({ title: `Remove volume ${name}?`, text, action: "Remove", danger: true })))
    return "kept";

  let outcome: Outcome = "kept";
  const request = async (): Promise<string> => {
    const path = `${VOLUMES_PATH}/${encodeURIComponent(name)}`;
    const response = await sendJson<{ Pending: string } | undefined>("DELETE", path);
    outcome = response ? "pending" : "removed";
    return response ? `Not removed yet: ${response.Pending}.` : `Removed ${name}.`;
  };
  await runWithToast(request, (message) => message);
  return outcome;
}
