import { Mark, type Tone } from "../ui/mark";
import { count } from "../ui/units";
import "./deploy.css";
import { type Plan, type Step, fields, steps, summary, value } from "./steps";

const ACTIONS: Record<string, [sign: string, word: string]> = {
  create: ["+", "New"],
  update: ["~", "Changed"],
  remove: ["−", "Removed"],
  again: [">", "Runs again"],
};

/** Shows the changes that a deployment would make. */
export function PlanView({ plan }: { plan: Plan }) {
  return (
    <div class="plan">
      <p class="plan-summary">{summary(plan)}</p>
      {plan.Notes.map((note) => (
        <Note key={note} tone="warn" text={note} />
      ))}
      <ul>
        {steps(plan).map((step) => (
          <StepView key={`${step.Kind} ${step.Name}`} step={step} />
        ))}
      </ul>
    </div>
  );
}

export function StepView({ step }: { step: Step }) {
  const [sign, word] = ACTIONS[step.Action]!;
  const known = fields(step);
  const why = step.Why?.length ? `: ${step.Why.join(", ")}` : "";
  const first = step.First ? `, ${step.First} of them first` : "";
  const restart = ((step.Restarts ?? 0) > 1 ? "restart" : "restarts") + first;
  return (
    <li class={step.Action}>
      <p>
        <span class="plan-sign" title={word}>
          {sign}
        </span>
        {step.Kind} <strong>{step.Name}</strong>
      </p>
      {known.length > 0 && (
        <dl>
          {known.map(({ Name, Old, New }, index) => (
            <div key={index}>
              <dt>{Name}</dt>
              <dd>
                {step.Action !== "create" && <del>{value(Old)}</del>} <ins>{value(New)}</ins>
              </dd>
            </div>
          ))}
        </dl>
      )}
      {step.Restarts ? (
        <Note
          tone="busy"
          text={`${count(step.Restarts, "task")} ${step.Action === "again" ? "ended, and will run again" : restart}${why}`}
        />
      ) : null}
      {step.Trouble && <Note tone="bad" text={step.Trouble} />}
    </li>
  );
}

function Note({ tone, text }: { tone: Tone; text: string }) {
  return (
    <p class="plan-note">
      <Mark tone={tone}>{text}</Mark>
    </p>
  );
}
