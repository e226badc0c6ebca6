import type { ComponentChildren } from "preact";
import { useCallback } from "preact/hooks";
import { PlanView } from "../deploy/plan";
import { type Planner, ReviewStatus, useReview } from "../deploy/review";
import { Dialog } from "../ui/dialog";
import { Form } from "../ui/form";
import { toast } from "../ui/toast";
import { ApprovalWarning } from "./approval-warning";

interface Props {
  title: string;
  action: string;
  successMessage: string;
  /** Only the first one is used. */
  planner: Planner;
  onClose: () => void;
  children?: ComponentChildren;
}

/** Plans a request that creates a revision, and sends it once the user confirms. */
export function PlanDialog({ title, action, successMessage, planner, onClose, children }: Props) {
  const review = useReview(useCallback(planner, []));
  const plan = review.pending?.plan;
  const submit = async (): Promise<void> => {
    if (!(await review.confirm())) return;
    toast(successMessage);
    onClose();
  };
  return (
    <Dialog wide title={title} onClose={onClose}>
      <Form action={action} canSubmit={Boolean(plan?.Changed)} submit={submit} onCancel={onClose}>
        {children}
        <ReviewStatus review={review} />
        {plan && Boolean(plan.RestoredVariables?.length) && <ApprovalWarning stack={plan.Name} />}
        {plan && <PlanView plan={plan} />}
      </Form>
    </Dialog>
  );
}
