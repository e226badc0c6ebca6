import { useState } from "preact/hooks";
import { ApiError } from "../api";
import { canManage } from "../session";
import { useFetch } from "../ui/data-hooks";
import { Dialog } from "../ui/dialog";
import { Form } from "../ui/form";
import { Loading } from "../ui/loading";
import { toast } from "../ui/toast";
import { requestPoll } from "./builds";
import { reportPollAfterApproval } from "./commit-actions";
import { stackPath } from "./history";
import { type Review, ReviewedChanges } from "./reviewed-changes";

const STALE_MESSAGE = "The stack has changed since you opened this review, so nothing was approved. Review it again.";

/** Lets an admin review and approve the changes of deploy users. Other roles see nothing. */
export function ReviewButton({ stack, class: className }: { stack: string; class?: string }) {
  const [isOpen, setOpen] = useState(false);
  if (!canManage()) return null;
  return (
    <>
      <button class={className} onClick={() => setOpen(true)}>
        Review and approve
      </button>
      {isOpen && <ReviewDialog stack={stack} onClose={() => setOpen(false)} />}
    </>
  );
}

/** Approves exactly what it shows: the managers reject the fingerprint of an outdated review. */
function ReviewDialog({ stack, onClose }: { stack: string; onClose: () => void }) {
  const [loaded, error, reload] = useFetch<Review>(`${stackPath(stack)}/review`, { isSnapshot: true });
  const review = error ? null : loaded;

  const approve = async (): Promise<void> => {
    try {
      const waitForPoll = await requestPoll(stack, `review/approve?fingerprint=${review?.Fingerprint}`);
      toast(`Approved. The commits of ${stack} have the admin role again.`);
      onClose();
      void reportPollAfterApproval(stack, waitForPoll);
    } catch (error) {
      if (!(error instanceof ApiError) || error.code !== "stale_review") throw error;
      await reload();
      throw new Error(STALE_MESSAGE);
    }
  };
  return (
    <Dialog wide title={`Review the changes to ${stack}`} onClose={onClose}>
      <Form action="Approve" canSubmit={Boolean(review?.User)} submit={approve} onCancel={onClose}>
        {error && <p class="error-text">{error}</p>}
        {!error && !review && <Loading />}
        {review && !review.User && <p>Nothing awaits approval.</p>}
        {review?.User && <ReviewedChanges review={review} />}
      </Form>
    </Dialog>
  );
}
