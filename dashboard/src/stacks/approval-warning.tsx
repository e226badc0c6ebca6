import { useEffect, useState } from "preact/hooks";
import { session } from "../session";
import { Notice } from "../ui/notice";
import { fetchStackDetails } from "./history";

/** Warns a deploy user before an edit that takes the admin role from a followed stack's commits. */
export function ApprovalWarning({ stack, change = "this change" }: { stack: string; change?: string }) {
  const [hasAdminCommits, setHasAdminCommits] = useState(false);
  useEffect(() => {
    if (session.value?.user?.role !== "deploy") return;
    fetchStackDetails(stack).then(
      ({ CommitRole }) => setHasAdminCommits(CommitRole?.Role === "admin"),
      () => setHasAdminCommits(false), // the stack is new, or the edit reports the same error
    );
  }, [stack]);
  if (!hasAdminCommits) return null;
  return (
    <Notice tone="warn">
      After {change}, the commits of {stack} have only the deploy role until an admin approves it. Commits that need
      more, such as for a new domain or a path on a node, fail until then.
    </Notice>
  );
}
