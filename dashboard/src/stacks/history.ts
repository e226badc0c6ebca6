/** API types of a stack's revision history, and a hook that keeps it current. */
import { useCallback, useEffect, useState } from "preact/hooks";
import { getJson } from "../api";
import { healthByService, services, stacks } from "../live";
import { usePolling } from "../ui/data-hooks";

export const BUILD_POLL_INTERVAL_MS = 2000;

export interface RevisionSource {
  Commit: string;
  Subject: string;
  Uncommitted: boolean;
}

export interface Revision {
  Number: number;
  By?: string;
  At: string;
  Note?: string;
  Source?: RevisionSource | null;
  Status?: "deploying" | "succeeded" | "failed" | "superseded" | "";
  Message?: string; // the error, or what the deploy is waiting for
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

/** Fetches the named stacks, and again when one is deployed or its health changes. Returns null until they are loaded. */
export function useStackDetails(
  names: readonly string[],
  withOutput = false,
): [details: StackDetails[] | null, error: string] {
  const [result, setResult] = useState<[StackDetails[] | null, string]>([null, ""]);
  const revisions = names.map((name) => [name, stacks.value.get(name)?.revision, stacks.value.get(name)?.status]);
  const states = [...services.value.values()]
    .filter(({ stack }) => names.includes(stack))
    .map(({ id, health }) => `${health?.state} ${healthByService.value.get(id)?.label} ${health?.why}`);

  // Builds are not part of the live state. The interval starts again with each result, so slow requests finish.
  const [polled, setPolled] = useState<typeof result | null>(null);
  const poll = useCallback(() => setPolled(result), [result]);
  usePolling(poll, BUILD_POLL_INTERVAL_MS, result[0]?.some(({ Follow }) => Follow) ?? false);

  useEffect(() => {
    let isCurrent = true;
    Promise.all(names.map((name) => fetchStackDetails(name, withOutput))).then(
      (details) => isCurrent && setResult([details, ""]),
      (error: Error) => isCurrent && setResult(([details]) => [details, error.message]),
    );
    return () => void (isCurrent = false);
  }, [revisions.join(), states.join(), polled]);
  return result;
}
