/** API types of a stack's revision history, and a hook that keeps it current. */
import { getJson } from "../api";
import { useLoader } from "../ui/data-hooks";

export interface RevisionSource {
  Commit: string;
  Subject: string;
  Uncommitted: boolean;
}

export interface ServiceProgress {
  ServiceID?: string;
  State?: string; // omitted while it is "deploying"
  Error?: string;
}

export interface Revision {
  Number: number;
  By?: string;
  At: string;
  Note?: string;
  Source?: RevisionSource | null;
  Status?: "deploying" | "succeeded" | "failed" | "superseded" | "";
  Message?: string; // the error, or what the deploy is waiting for
  Progress?: Record<string, ServiceProgress>; // by compose key
  Changes?: string[] | null; // null if the preceding revision is no longer retained
  Contents?: Record<string, string>; // fingerprints, keyed by secrets.NAME or configs.NAME
}

/** An entry of the history. `Number` is 0 if its build has produced no revision. */
export interface Deploy extends Omit<Revision, "Status"> {
  Build?: number;
  RetryAt?: string; // only if another attempt of the build is pending
  Status?: Revision["Status"] | "queued" | "building" | "canceled";
}

export interface ServingRevision {
  Revision: number;
  Source: RevisionSource | null;
  Services: string[];
}

export interface FollowSettings {
  URL: string;
  Branch?: string;
  Path?: string;
  ExplicitPath?: boolean;
  Secret?: string;
  User?: string;
  Role?: "admin" | "deploy"; // of the commits if there is no `User`; a request without it keeps the role
}

export interface CommitRole {
  Role: string;
  Description: string;
  RestrictingUser?: string; // the deploy user whose changes await approval
}

export interface StackDetails {
  Name: string;
  Revisions: Revision[];
  History: Deploy[];
  Serving: ServingRevision[];
  Strict?: boolean;
  Follow?: FollowSettings;
  CommitRole?: CommitRole; // only with `Follow`
  Commit?: string; // the last one that was deployed with these settings
  Trouble?: string;
}

/** Returns the commit of the current revision. Commits that change nothing share a revision, and the last one counts. */
export function findCurrentSource(details: StackDetails): RevisionSource | null {
  const current = details.Revisions.at(-1)?.Number;
  return details.History.findLast(({ Number }) => Number === current)?.Source ?? null;
}

export const shortCommit = (commit: string): string => commit.slice(0, 8);

export const deployKey = ({ Build, Number }: Deploy): string => (Build ? `build ${Build}` : `revision ${Number}`);

/** The author of changes through `shoal dashboard`. For a logged-in user, the managers record the name instead. */
export const LOCAL_AUTHOR = "dashboard";

export const stackPath = (name: string): string => `/shoal/v1/cluster/stacks/${encodeURIComponent(name)}`;

export interface StrictSetting {
  Strict: boolean;
}

/** A stack has this setting even before its first deploy. */
export const strictPath = (name: string): string => `${stackPath(name)}/strict`;

/** `withOutput` keeps the output of failed tasks in the current revision's message. */
export function fetchStackDetails(name: string, withOutput = false): Promise<StackDetails> {
  return getJson(`${stackPath(name)}?projects=0${withOutput ? "&output=1" : ""}`);
}

/** Keeps the named stacks' details current. Returns null until they are loaded. */
export function useStackDetails(
  names: readonly string[],
  withOutput = false,
): [details: StackDetails[] | null, error: string] {
  const load = (): Promise<StackDetails[]> => Promise.all(names.map((name) => fetchStackDetails(name, withOutput)));
  const [details, error] = useLoader(names.join(), load);
  return [details, error];
}
