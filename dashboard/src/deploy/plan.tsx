import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { Status, type Tone } from "../ui/status";
import { formatCount } from "../ui/units";
import "./deploy.css";
import {
  type Plan,
  type PlanStep,
  changedFields,
  changedSteps,
  summarizePlan,
  formatFieldValue,
  maskValues,
  variableValues,
} from "./steps";
import { Checkbox } from "../ui/checkbox";
import { useStoredValues } from "../variables/requests";

const ACTIONS: Record<string, [sign: string, label: string]> = {
  create: ["+", "Create"],
  update: ["~", "Update"],
  remove: ["−", "Remove"],
  again: [">", "Rerun"],
};

/** Shows the changes that a deployment would make. */
export function PlanView({ plan }: { plan: Plan }) {
  return (
    <div class="plan">
      <p class="plan-summary">{summarizePlan(plan)}</p>
      {plan.Notes.map((note) => (
        <Note key={note} tone="warn" text={note} />
      ))}
      <Masked
        plan={plan}
        stack={plan.Name}
        render={(shown) => (
          <ul>
            {changedSteps(shown).map((step) => (
              <StepView key={`${step.Kind} ${step.Name}`} step={step} />
            ))}
          </ul>
        )}
      />
    </div>
  );
}

interface MaskedProps {
  plan: Plan;
  stack: string;
  render: (shown: Plan) => ComponentChildren;
}

/** Renders the plan without the values of variables, until the user asks for them. */
export function Masked({ plan, stack, render }: MaskedProps) {
  const [showsValues, setShowsValues] = useState(false);
  const stored = useStoredValues(stack);
  if (!stored) return null;
  const hasValues = plan.Changed && variableValues(plan).length + stored.length > 0;
  return (
    <>
      {render(showsValues ? plan : maskValues(plan, stored))}
      {hasValues && <Checkbox label="Show values" checked={showsValues} onChange={setShowsValues} />}
    </>
  );
}

export function StepView({ step }: { step: PlanStep }) {
  const [sign, label] = ACTIONS[step.Action]!;
  const changes = changedFields(step);
  const reason = step.Why?.length ? `: ${step.Why.join(", ")}` : "";
  const canaryNote = step.First ? ` (${step.First} as canary)` : "";
  const restartNote = ((step.Restarts ?? 0) > 1 ? "restart" : "restarts") + canaryNote;
  return (
    <li class={step.Action}>
      <p>
        <span class="plan-sign" title={label}>
          {sign}
        </span>
        {step.Kind} <strong>{step.Name}</strong>
      </p>
      {changes.length > 0 && (
        <dl>
          {changes.map(({ Name, Old, New }, index) => (
            <div key={index}>
              <dt>{Name}</dt>
              <dd>
                {step.Action !== "create" && <del>{formatFieldValue(Old)}</del>} <ins>{formatFieldValue(New)}</ins>
              </dd>
            </div>
          ))}
        </dl>
      )}
      {step.Restarts ? (
        <Note
          tone="busy"
          text={`${formatCount(step.Restarts, "task")} ${step.Action === "again" ? "exited and will run again" : restartNote}${reason}`}
        />
      ) : null}
      {step.Restarts && step.Order ? (
        <p class="hint">
          {`Order: ${step.Order}`}
          {step.PreviousOrder && ` (was ${step.PreviousOrder})`}
          {step.OrderReason && `, because ${step.OrderReason}`}
          {`. On failure: ${step.FailureAction}.`}
        </p>
      ) : null}
      {step.Trouble && <Note tone="bad" text={step.Trouble} />}
    </li>
  );
}

function Note({ tone, text }: { tone: Tone; text: string }) {
  return (
    <p class="plan-note">
      <Status tone={tone}>{text}</Status>
    </p>
  );
}
