/** Puts the problems that have a button into plain words. Only the cause that the server reports selects them. */
import type { Finding } from "./finding";

export interface Explanation {
  /** Replaces the server's text. Without it, that text has the cause, such as a task's last output. */
  headline?: string;
  advice: string;
}

export function explainCause({ Cause, Subject, SubjectType }: Finding): Explanation | undefined {
  switch (Cause?.Kind) {
    case "pull_denied":
      return {
        headline: `${Cause.Registry || "A registry"} denied access to an image of ${SubjectType} ${Subject}.`,
        advice:
          "Check the image's name. If it is private, an admin has to store credentials for the registry, and share them if a deploy user deployed it.",
      };
    case "credentials_failing":
      return {
        headline: `The stored credentials for ${Cause.Registry} do not work.`,
        advice: "New tasks may be unable to pull their images until an admin replaces them.",
      };
    case "receiver_failing":
      return {
        headline: `Notifications do not reach ${Subject}.`,
        advice: "An admin can test the receiver, or replace it.",
      };
    case "awaits_approval":
      return {
        headline: `An update of service ${Subject} awaits approval.`,
        advice: "Approve it to update the remaining tasks, or roll back.",
      };
    case "update_paused":
      return {
        headline: `An update of service ${Subject} has failed.`,
        advice: "The update is paused. Check the logs, and then deploy a fix or roll back.",
      };
    case "tasks_failing":
      return { advice: "Check the service's tasks and logs." };
    case "stays_down":
      return {
        advice:
          "Check its logs, and start it again. If it should return by itself after a crash or a power failure, add `restart: always` to its compose file and deploy.",
      };
    default:
      return undefined;
  }
}

export const describeFinding = (finding: Finding): string => explainCause(finding)?.headline ?? finding.Text;
