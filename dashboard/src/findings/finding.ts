/** The managers' findings, as `shoal status` lists them. Only they determine whether something needs attention. */
import type { Tone } from "../ui/status";

export type SubjectType = "service" | "stack" | "volume" | "node" | "cluster";

/** Identifies a followed stack's problem that a button can solve: DeployProblem in manager/findings/finding.py. */
export interface DeployProblem {
  Kind: string;
  Build: number;
  Commit: string;
  RestrictingUser: string;
  Warnings?: string; // of the checks that block the commit
}

export interface Finding {
  Level: "error" | "warning";
  Check: string;
  Subject: string; // the name of the affected object
  Text: string;
  Remedy: string;
  SubjectType: SubjectType;
  Stack: string;
  InProgress: boolean; // part of every deploy, such as a service that is starting
  DeployProblem?: DeployProblem;
  Cause?: { Kind: string; Registry: string }; // see manager/state/status/causes.py
  Alert?: { Topic: string; About: string }; // identifies the alert of a finding that has buttons
  isPreview?: boolean; // a preview's findings do not affect the cluster's status
}

export interface StatusResponse {
  Problems: Finding[];
  Previews?: { Problems: Finding[] };
}

export function parseFindings({ Problems, Previews }: StatusResponse): Finding[] {
  const previews = (Previews?.Problems ?? []).map((finding) => ({ ...finding, isPreview: true }));
  return [...Problems, ...previews];
}

export function findingTone({ Level, InProgress }: Finding): Tone {
  if (Level === "error") return "bad";
  return InProgress ? "busy" : "warn";
}
