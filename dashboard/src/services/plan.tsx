import { sendJson } from "../api";
import { Masked, StepView } from "../deploy/plan";
import { type PendingPlan, type Review, ReviewStatus } from "../deploy/review";
import type { Plan } from "../deploy/steps";
import type { ServiceSpec } from "./fields";
import { type ServiceDetails, inspectService, updateService } from "./requests";
import { StartNotice } from "./start-notice";

/** Returns the spec to send for the service as it is now. */
type Edit = (current: ServiceDetails) => Promise<ServiceSpec>;

/**
 * Plans an update. `edit` is applied again at the confirmation, so that a change to other settings stays. If that gives
 * another plan, the managers refuse it.
 */
export async function planServiceUpdate(id: string, edit: Edit, parameters = ""): Promise<PendingPlan> {
  const planned = await inspectService(id);
  const path = `/shoal/v1/cluster/services/${id}/plan?version=${planned.Version.Index}${parameters}`;
  const plan = await sendJson<Plan>("POST", path, await edit(planned));
  const send = async (query: string): Promise<Plan> => {
    // A manager of 0.8.0 does not check the plan, so only the planned version protects another user's change.
    const current = plan.ID ? await inspectService(id) : planned;
    await updateService(current, await edit(current), `${parameters}&${query}`);
    return plan;
  };
  return { plan, send };
}

export const canSubmit = ({ pending }: Review): boolean => Boolean(pending?.plan.Changed);

function PlannedChanges({ plan, stack }: { plan: Plan; stack: string }) {
  const [step] = plan.Steps;
  if (!plan.Changed || !step) return <p class="hint">No changes.</p>;
  const isStarted = step.Fields?.some(({ Name }) => Name === "state");
  return (
    <Masked
      plan={plan}
      stack={stack}
      render={(shown) => (
        <ul class="plan">
          {shown.Steps.map((each) => (
            <StepView key={each.Name} step={each} />
          ))}
          {isStarted && (
            <li>
              <StartNotice name={step.Name} />
            </li>
          )}
          {!isStarted && !step.Restarts && <li class="hint">No tasks will restart.</li>}
        </ul>
      )}
    />
  );
}

export function UpdateChanges({ review, stack }: { review: Review; stack: string }) {
  return (
    <>
      <ReviewStatus review={review} />
      {review.pending && <PlannedChanges plan={review.pending.plan} stack={stack} />}
    </>
  );
}
