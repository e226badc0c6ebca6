import { sendJson } from "../api";
import type { Service } from "../state";
import { ActionButton } from "../ui/action-button";
import { askConfirmation } from "../ui/dialog";
import { runWithToast } from "../ui/toast";

async function setMaintenance({ id, name }: Service, enabled: boolean): Promise<void> {
  await runWithToast(
    () => sendJson("POST", `/shoal/v1/cluster/services/${id}/maintenance?enabled=${enabled}`),
    enabled ? `${name} is in maintenance.` : `Ended the maintenance of ${name}.`,
  );
}

async function confirmMaintenance(service: Service): Promise<void> {
  const title = `Put ${service.name} in maintenance?`;
  const text =
    "Its domains respond with 503 until you end the maintenance, even after a deploy. Tasks keep running, and published ports stay open.";
  if (await askConfirmation({ title, text, action: "Turn on", danger: true })) await setMaintenance(service, true);
}

export function MaintenanceButton({ service }: { service: Service }) {
  if (service.maintenance)
    return <ActionButton onClick={() => setMaintenance(service, false)}>End maintenance</ActionButton>;
  if (service.maintenance === undefined || !service.urls?.length) return null;
  return <ActionButton onClick={() => confirmMaintenance(service)}>Maintenance</ActionButton>;
}
