import { useEffect, useState } from "preact/hooks";
import { sendJson } from "../api";
import { Masked, StepView } from "../deploy/plan";
import type { Plan } from "../deploy/steps";
import type { ServiceDetails } from "./requests";
import type { ServiceSpec } from "./fields";

const DEBOUNCE_MS = 300; // ms; debounce delay after the last keystroke

/**
 * Requests the managers' plan for an update. Returns an error message if it is rejected, and null if there is no spec
 * or no response yet.
 */
export function useUpdatePlan({ ID }: ServiceDetails, spec: ServiceSpec | null, query = ""): Plan | string | null {
  const [plan, setPlan] = useState<Plan | string | null>(null);
  const text = spec && JSON.stringify(spec);
  useEffect(() => {
    setPlan(null);
    if (!text) return undefined;
    let isCurrent = true;
    const onResult = (result: Plan | string): unknown => isCurrent && setPlan(result);
    const requestPlan = (): Promise<unknown> =>
      sendJson<Plan>("POST", `/shoal/v1/cluster/services/${ID}/plan${query}`, JSON.parse(text)).then(
        onResult,
        (error: Error) => onResult(error.message),
      );
    const timer = setTimeout(() => void requestPlan(), DEBOUNCE_MS);
    return () => {
      isCurrent = false;
      clearTimeout(timer);
    };
  }, [ID, text, query]);
  return plan;
}

/** Returns whether the update can be submitted. */
export const canSubmit = (plan: Plan | string | null): boolean => typeof plan === "object" && Boolean(plan?.Changed);

export function UpdateChanges({ plan, stack }: { plan: Plan | string | null; stack: string }) {
  if (typeof plan === "string") return <p class="error-text">{plan}</p>;
  if (!plan) return <p class="hint">Loading preview…</p>;
  const [step] = plan.Steps;
  return plan.Changed && step ? (
    <Masked
      plan={plan}
      stack={stack}
      render={(shown) => (
        <ul class="plan">
          {shown.Steps.map((each) => (
            <StepView key={each.Name} step={each} />
          ))}
          {!step.Restarts && <li class="hint">No tasks will restart.</li>}
        </ul>
      )}
    />
  ) : (
    <p class="hint">No changes.</p>
  );
}
