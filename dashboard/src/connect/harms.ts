/** Lists the harms of connecting a repository that no check of its commits would stop. */
import { type StackDetails, findCurrentSource, shortCommit } from "../stacks/history";
import type { Project } from "./requests";

export function listSampleHarms(names: readonly string[]): string[] {
  if (!names.length) return [];
  return [
    `Anyone who can read the repository knows the value of ${names.join(", ")}. Enter your own now, because a database keeps the password that it first starts with.`,
  ];
}

/** Returns a harm if the stack is connected again to the source of a commit that is no longer in effect. */
export function listUndoHarms({ Current, Settings }: Project, details: StackDetails | undefined): string[] {
  const keys = ["URL", "Branch", "Path"] as const;
  const isSameSource = keys.every((key) => (Current?.[key] ?? "") === (Settings[key] ?? ""));
  if (!isSameSource || !details?.Commit || findCurrentSource(details)?.Commit === details.Commit) return [];
  return [
    `A rollback or another deploy has replaced commit ${shortCommit(details.Commit)}. Connecting again can deploy the latest commit, which undoes that. To keep a rollback, revert the change in Git first.`,
  ];
}
