/** Pure functions that format deployment plans and compose file errors for display. */
import { visible } from "../logs/ansi";
import { count } from "../ui/units";

export interface Field {
  Name: string;
  Old?: string;
  New?: string;
}

export interface Step {
  Kind: string;
  Name: string;
  Action: string; // create, update, remove or keep
  Fields?: Field[];
  Shown?: Field[]; // human-readable replacement for `Fields`, for services
  Restarts?: number;
  First?: number; // how many of `Restarts` go first while the rest wait
  Why?: string[];
  Trouble?: string;
}

export interface Plan {
  Name: string;
  Revision: number;
  Changed: boolean;
  Steps: Step[];
  Notes: string[];
}

export interface Fault {
  line: number; // 0 if the error has no line
  text: string;
}

const WORDS: Record<string, string> = {
  create: "to create",
  update: "to change",
  remove: "to remove",
  again: "to run again",
};

/**
 * Returns the steps that change something, with services last because users look for them. An unchanged service that
 * has finished and will rerun gets the action "again".
 */
export function steps(plan: Plan): Step[] {
  const found = plan.Steps.map((step) =>
    step.Action === "keep" && step.Restarts ? { ...step, Action: "again" } : step,
  ).filter((step) => WORDS[step.Action]);
  return [...found.filter((step) => step.Kind !== "service"), ...found.filter((step) => step.Kind === "service")];
}

export function summary(plan: Plan): string {
  const found = steps(plan);
  if (!found.length) return `Nothing changes: ${plan.Name} is as the file says.`;
  const told = Object.entries(WORDS).map(([action, words]): [number, string] => [
    found.filter((step) => step.Action === action).length,
    words,
  ]);
  const restarts = found.reduce((sum, step) => sum + (step.Action === "again" ? 0 : (step.Restarts ?? 0)), 0);
  const parts = told.filter(([number]) => number).map(([number, words]) => `${number} ${words}`);
  return `${parts.join(", ")}; ${restarts ? count(restarts, "running task") : "no running task"} ${restarts > 1 ? "restart" : "restarts"}.`;
}

export function fields(step: Step): Field[] {
  return step.Shown ?? step.Fields ?? [];
}

/** Formats a field value. Digests are shortened because image references usually differ at the end. */
export function value(text = ""): string {
  return visible(text.replace(/@sha256:([0-9a-f]{12})[0-9a-f]*/g, "@$1")) || "none";
}

/** Parses server errors of the form "compose.yaml, line 7: …" into line numbers and messages. */
export function faults(message: string): Fault[] {
  return message.split("\n").map((sentence) => {
    const found = /^compose\.yaml(?:, line (\d+))?(?::|,) (.*)$/.exec(sentence);
    return found ? { line: Number(found[1] ?? 0), text: found[2]! } : { line: 0, text: sentence };
  });
}
