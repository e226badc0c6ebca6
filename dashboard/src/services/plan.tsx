import { useEffect, useState } from "preact/hooks";
import { ApiError, send } from "../api";
import { StepView } from "../deploy/plan";
import type { Plan } from "../deploy/steps";
import type { Inspected } from "./requests";
import type { Spec } from "./fields";

const PAUSE = 300; // ms; debounce delay after the last keystroke

/**
 * Requests the managers' plan for an update. Returns an error message if it is rejected, and null if there is no spec
 * or no response yet.
 */
export function usePlan({ ID }: Inspected, spec: Spec | null, query = ""): Plan | string | null {
  const [plan, setPlan] = useState<Plan | string | null>(null);
  const text = spec && JSON.stringify(spec);
  useEffect(() => {
    setPlan(null);
    if (!text) return undefined;
    let wanted = true;
    const told = (found: Plan | string): unknown => wanted && setPlan(found);
    const ask = (): Promise<unknown> =>
      send<Plan>("POST", `/shoal/v1/cluster/services/${ID}/plan${query}`, JSON.parse(text)).then(told, (error: Error) =>
        told(error instanceof ApiError && error.status === 404 ? OLDER : error.message),
      );
    const timer = setTimeout(() => void ask(), PAUSE);
    return () => {
      wanted = false;
      clearTimeout(timer);
    };
  }, [ID, text, query]);
  return plan;
}

const OLDER = "The managers are of an earlier release, which does not tell what an update changes.";

/** Returns whether the update can be submitted. */
export const isGood = (plan: Plan | string | null): boolean =>
  plan === OLDER || (typeof plan === "object" && Boolean(plan?.Changed));

export function Planned({ plan }: { plan: Plan | string | null }) {
  if (typeof plan === "string") return <p class="failed">{plan}</p>;
  if (!plan) return <p class="hint">Asking the managers…</p>;
  const [step] = plan.Steps;
  return plan.Changed && step ? (
    <ul class="plan">
      <StepView step={step} />
      {!step.Restarts && <li class="hint">No task restarts.</li>}
    </ul>
  ) : (
    <p class="hint">Nothing changes yet.</p>
  );
}
