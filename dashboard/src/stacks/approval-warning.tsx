import { session } from "../session";
import { Notice } from "../ui/notice";
import { useStackDetails } from "./history";

/** Warns a deploy user before an edit that gives a followed stack's commits that user's restrictions. */
export function ApprovalWarning({ stack, change = "this change" }: { stack: string; change?: string }) {
  // If the request fails, the stack is new, or the edit reports the same error.
  const [loaded] = useStackDetails(session.value?.user?.role === "deploy" ? [stack] : []);
  const { Follow, CommitRole } = loaded?.[0] ?? {};
  const restrictsCommits = Follow && !Follow.User && !CommitRole?.RestrictingUser;
  if (!restrictsCommits) return null;
  return (
    <Notice tone="warn">
      After {change}, the commits of {stack} have only your permissions until an admin approves it. Commits that need
      more, such as for a new domain, fail until then.
    </Notice>
  );
}
