/** The managers' findings, as `shoal status` lists them. Only they determine whether something needs attention. */
import type { Tone } from "../ui/status";

export type SubjectType = "service" | "stack" | "volume" | "node" | "cluster";

/** Identifies a followed stack's problem that a button can solve: DeployProblem in manager/findings/finding.py. */
export interface DeployProblem {
  Kind: string;
  Build: number;
  Commit: string;
  RestrictingUser: string;
  AdminCommand?: string; // set if the commit needs the admin role
  Warnings?: string; // of the checks that block the commit
}

/** Says how a service gets its newer image: UpgradeJson in common/responses/image_updates.py. */
export interface Upgrade {
  ServiceID: string;
  Source: "registry" | "repository" | "checkout";
  HasData: boolean;
  Digest: string;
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
  Upgrade?: Upgrade;
  Cause?: { Kind: string; Registry: string }; // see manager/state/status/causes.py
  Alert?: { Topic: string; About: string }; // identifies the alert of a finding that has buttons
  isPreview?: boolean; // a preview's findings do not affect the cluster's status
}

export interface StatusResponse {
  Problems: Finding[];
  Notices?: Finding[];
  Previews?: { Problems: Finding[] };
}

/** Returns the notices about high load and outdated images. They are listed with the findings, but affect no status. */
export const parseNotices = ({ Notices = [] }: StatusResponse): Finding[] =>
  Notices.filter(({ Check }) => Check === "load" || Check === "images");

export function parseFindings({ Problems, Previews }: StatusResponse): Finding[] {
  const previews = (Previews?.Problems ?? []).map((finding) => ({ ...finding, isPreview: true }));
  return [...Problems, ...previews];
}

export function findingTone({ Level, InProgress }: Finding): Tone {
  if (Level === "error") return "bad";
  return InProgress ? "busy" : "warn";
}
