import { ActionButton } from "../ui/action-button";
import { useState } from "preact/hooks";
import type { DeployProblem, Finding } from "../findings/finding";
import { pageUrl } from "../router";
import { canManage } from "../session";
import { BuildLogDialog } from "./build-log";
import { deployBlockedCommit, deployFromGit } from "./commit-actions";
import { shortCommit } from "./history";
import { ReviewButton } from "./review";
import "./stacks.css";

/** Returns what has happened and what helps, or undefined if the finding has no button on this page. */
export function explainDeployProblem({
  DeployProblem: problem,
  Subject: stack,
}: Finding): [string, string] | undefined {
  if (!problem) return undefined;
  const commit = `Commit ${shortCommit(problem.Commit)} of ${stack}`;
  switch (problem.Kind) {
    case "poll_failed":
      return [`The repository of ${stack} cannot be read.`, "No commit is deployed until that works again."];
    case "build_failed":
      return [`${commit} was not deployed.`, adviseOnFailedBuild(problem)];
    case "commit_blocked":
      return [`${commit} is blocked by a check.`, "Correct the cause, or deploy it anyway if the change is intended."];
    case "rolled_back":
      return [`${commit} failed, and was rolled back.`, "Push a fix, or correct a variable and retry."];
    default:
      return undefined;
  }
}

function adviseOnFailedBuild({ RestrictingUser: user, AdminCommand: command }: DeployProblem): string {
  if (command) {
    return `It needs more than the deploy role, so the services are unchanged. Remove the settings under Details. To give everyone who can push the admin role instead, an admin connects the repository again with that role, or runs: ${command}`;
  }
  if (!user) return "The services are unchanged. Push a fix, or retry.";
  return `It has only the deploy role, because user ${user} has changed the stack. If it needs more, an admin has to approve those changes. Otherwise, push a fix, or retry.`;
}

/** Shows a followed stack's problem in plain words, with the buttons that help. The daemon's text is folded. */
export function DeployProblemView({ finding }: { finding: Finding }) {
  const [showsLog, setShowsLog] = useState(false);
  const { Subject: stack, DeployProblem: problem } = finding;
  const [headline, advice] = explainDeployProblem(finding) ?? [];
  const reason = problem?.Warnings || finding.Text;
  return (
    <div class="stacks-problem">
      <a href={pageUrl("stacks", stack)}>{headline}</a>
      <p class="hint">{advice}</p>
      {problem && canManage(stack) && (
        <div class="actions">
          {problem.RestrictingUser && <ReviewButton stack={stack} class="small primary" />}
          <ActionButton class="small" onClick={() => deployFromGit(stack)}>
            Retry
          </ActionButton>
          {problem.Kind === "commit_blocked" && (
            <ActionButton class="small" onClick={() => deployBlockedCommit(stack, problem.Commit, reason)}>
              Deploy anyway
            </ActionButton>
          )}
          {problem.Kind === "build_failed" && (
            <button class="small" onClick={() => setShowsLog(true)}>
              Build log
            </button>
          )}
        </div>
      )}
      <details>
        <summary>Details</summary>
        <pre class="stacks-text">{finding.Text}</pre>
      </details>
      {problem && showsLog && <BuildLogDialog stack={stack} build={problem.Build} onClose={() => setShowsLog(false)} />}
    </div>
  );
}
