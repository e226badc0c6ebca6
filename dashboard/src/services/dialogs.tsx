import { useMemo, useState } from "preact/hooks";
import { useReview } from "../deploy/review";
import type { Service } from "../state";
import { Dialog } from "../ui/dialog";
import { Form } from "../ui/form";
import { Notice } from "../ui/notice";
import { toast } from "../ui/toast";
import { formatCount } from "../ui/units";
import { applyEdits, settingFields } from "./fields";
import { useServiceDetails } from "./use-service-details";
import { UpdateChanges, canSubmit, planServiceUpdate } from "./plan";
import { type ServiceDetails, inspectService, updateService } from "./requests";
import { StartNotice } from "./start-notice";
import { UpdateForm } from "./update";

interface Props {
  service: Service;
  running: number;
  onClose: () => void;
}

const NO_NAMES = { networks: new Map(), secrets: new Map(), configs: new Map() };

export function ScaleDialog({ service, running, onClose }: Props) {
  const [replicas, setReplicas] = useState(service.wanted ?? 1);
  const submit = async (): Promise<void> => {
    const details = await inspectService(service.id);
    const replicaFields = settingFields(NO_NAMES).filter(({ title }) => title === "Replicas");
    await updateService(
      details,
      applyEdits(details.Spec, replicaFields, { [replicaFields[0]!.path]: String(replicas) }),
    );
    toast(`Scaling ${service.name} to ${formatCount(replicas, "replica")}.`);
    onClose();
  };
  return (
    <Dialog title={`Scale ${service.name}`} onClose={onClose}>
      <Form
        action={`Scale to ${formatCount(replicas, "replica")}`}
        canSubmit={replicas !== service.wanted}
        submit={submit}
        onCancel={onClose}
      >
        <label>
          {" "}
          Replicas
          <input
            type="number"
            min="0"
            step="1"
            required
            autoFocus
            value={replicas}
            onInput={(event) => setReplicas(event.currentTarget.valueAsNumber || 0)}
          />
        </label>
        <p class="hint">{formatCount(running, "task")} running now.</p>
        {service.stopped && replicas > 0 && <StartNotice name={service.name} />}
      </Form>
    </Dialog>
  );
}

export function UpdateDialog({ service, onClose }: Props) {
  const loaded = useServiceDetails(service.id);
  return (
    <Dialog wide title={`Update ${service.name}`} onClose={onClose}>
      {typeof loaded === "string" ? (
        <p class="error-text">{loaded}</p>
      ) : (
        loaded && <UpdateForm loaded={loaded} service={service} onClose={onClose} />
      )}
    </Dialog>
  );
}

export function RollbackDialog({ service, onClose }: Props) {
  const loaded = useServiceDetails(service.id);
  return (
    <Dialog wide title={`Roll back ${service.name}`} onClose={onClose}>
      {typeof loaded === "string" ? (
        <p class="error-text">{loaded}</p>
      ) : (
        loaded && <RollbackForm details={loaded.details} service={service} onClose={onClose} />
      )}
    </Dialog>
  );
}

function RollbackForm({
  details,
  service,
  onClose,
}: {
  details: ServiceDetails;
  service: Service;
  onClose: () => void;
}) {
  const planner = useMemo(
    () =>
      details.PreviousSpec ? () => planServiceUpdate(details.ID, async ({ Spec }) => Spec, "&rollback=previous") : null,
    [details],
  );
  const review = useReview(planner);
  const restored = review.pending?.plan.RestoredValues;
  const submit = async (): Promise<void> => {
    if (!(await review.confirm())) return;
    toast(`Rolling back ${service.name}.`);
    onClose();
  };
  return (
    <Form action="Roll back" canSubmit={canSubmit(review)} submit={submit} onCancel={onClose}>
      {restored?.length ? (
        <Notice tone="warn">
          This restores the earlier values of {restored.join(", ")}, which may have been revoked.
        </Notice>
      ) : null}
      {details.PreviousSpec ? (
        <UpdateChanges review={review} stack={service.stack} />
      ) : (
        <p>This service has no previous version to roll back to.</p>
      )}
    </Form>
  );
}
