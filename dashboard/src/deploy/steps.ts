/** Pure functions that format deployment plans and compose file errors for display. */
import type { ApiError } from "../api";
import { escapeInvisible } from "../logs/ansi";
import { formatCount } from "../ui/units";
import { MASK, maskText, recognizableValues } from "../variables/masking";

export interface FieldChange {
  Name: string;
  DisplayName?: string; // the current spelling of `Name`, if that differs
  Old?: string;
  New?: string;
}

export interface PlanStep {
  Kind: string;
  Name: string;
  Action: string; // create, update, remove or keep
  Fields?: FieldChange[];
  Shown?: FieldChange[]; // human-readable replacement for `Fields`, for services
  Restarts?: number;
  First?: number; // how many of `Restarts` go first while the rest wait
  Order?: string;
  OrderReason?: string;
  PreviousOrder?: string;
  FailureAction?: string;
  Why?: string[];
  Trouble?: string;
}

export interface Plan {
  ID?: string; // of a dry run
  Name: string;
  Revision: number;
  Changed: boolean;
  Steps: PlanStep[];
  Notes: string[];
  Stops?: string[]; // the harms that need consent
  RestoredVariables?: string[]; // the stored values that a rollback changes
  RestoredValues?: string[]; // the other secrets and variables that it changes
  IndirectRestarts?: Record<string, number>;
}

const EDITED_FILE = "compose.yaml"; // the name that the server gives the editor's text

export interface ComposeError {
  line: number; // 0 if the error has no line
  text: string;
}

const ACTION_LABELS: Record<string, string> = {
  create: "to create",
  update: "to update",
  remove: "to remove",
  again: "to rerun",
};

/**
 * Returns the steps that change something, with services last because users look for them. An unchanged service that
 * has finished and will rerun gets the action "again".
 */
export function changedSteps(plan: Plan): PlanStep[] {
  const steps = plan.Steps.map((step) =>
    step.Action === "keep" && step.Restarts ? { ...step, Action: "again" } : step,
  ).filter((step) => ACTION_LABELS[step.Action]);
  return [...steps.filter((step) => step.Kind !== "service"), ...steps.filter((step) => step.Kind === "service")];
}

export function summarizePlan(plan: Plan): string {
  const steps = changedSteps(plan);
  if (!steps.length) return `No changes: ${plan.Name} already matches the compose file.`;
  const counts = Object.entries(ACTION_LABELS).map(([action, label]): [number, string] => [
    steps.filter((step) => step.Action === action).length,
    label,
  ]);
  const indirect = Object.values(plan.IndirectRestarts ?? {}).reduce((sum, count) => sum + count, 0);
  const restarts = steps.reduce((sum, step) => sum + (step.Action === "again" ? 0 : (step.Restarts ?? 0)), indirect);
  const parts = counts.filter(([number]) => number).map(([number, label]) => `${number} ${label}`);
  return `${parts.join(", ")}; ${restarts ? formatCount(restarts, "running task") : "no running task"} ${restarts > 1 ? "restart" : "restarts"}.`;
}

/** Returns the fields to display, under their current names. */
export function changedFields(step: PlanStep): FieldChange[] {
  return (step.Shown ?? step.Fields ?? []).map((field) => ({ ...field, Name: field.DisplayName ?? field.Name }));
}

const VARIABLE_FIELD = /^(environment\..+|.+\.Env)$/; // of the container, or of a hook
const COMMAND_FIELD = /^(command|entrypoint|healthcheck\.Test|.+\.Command)$/;
const PUBLIC_FIELD = /^(image|ports|networks|secrets|configs|volumes|environment)$/; // these hold only names

/** Returns the values of the environment variables that the plan changes, longest first. */
export function variableValues(plan: Plan): string[] {
  const fields = plan.Steps.flatMap((step) => step.Fields ?? []).filter(({ Name }) => VARIABLE_FIELD.test(Name));
  const values = fields.flatMap(({ Old = "", New = "" }) => [Old, New]).filter(Boolean);
  return values.sort((a, b) => b.length - a.length);
}

/** Hides the variables' values, including where a command repeats them. cli/stack/commit/plan_masking.py has the same rules. */
export function maskValues(plan: Plan, stored: readonly string[] = []): Plan {
  const secrets = variableValues(plan);
  const mask = ({ Name, Old = "", New = "" }: FieldChange, value = ""): string => {
    const hasStoredValue = recognizableValues(stored).some((each) => Old.includes(each) || New.includes(each));
    const isHidden = VARIABLE_FIELD.test(Name) || (hasStoredValue && !PUBLIC_FIELD.test(Name));
    if (value && isHidden) return MASK;
    return COMMAND_FIELD.test(Name) ? maskText(value, secrets) : value;
  };
  const maskField = (field: FieldChange): FieldChange => ({
    ...field,
    Old: mask(field, field.Old),
    New: mask(field, field.New),
  });
  const maskStep = (step: PlanStep): PlanStep => ({
    ...step,
    ...(step.Fields && { Fields: step.Fields.map(maskField) }),
    ...(step.Shown && { Shown: step.Shown.map(maskField) }),
  });
  return { ...plan, Steps: plan.Steps.map(maskStep) };
}

/** Formats a field value. Digests are shortened because image references usually differ at the end. */
export function formatFieldValue(text = ""): string {
  return escapeInvisible(text.replace(/@sha256:([0-9a-f]{12})[0-9a-f]*/g, "@$1")) || "none";
}

/** Lists the errors for the editor. Those of another file have no line to jump to. */
export function listComposeErrors({ message, problems }: Pick<ApiError, "message" | "problems">): ComposeError[] {
  if (!problems.length) return message.split("\n").map((text) => ({ line: 0, text }));
  return problems.map(({ file, line, text }) => {
    if (!file || file === EDITED_FILE) return { line, text };
    return { line: 0, text: line ? `${file}, line ${line}: ${text}` : `${file}: ${text}` };
  });
}
