import { useState } from "preact/hooks";
import { ApiError, sendJson } from "../api";
import { planRequest } from "../deploy/review";
import type { Plan } from "../deploy/steps";
import { rebuildFromGit } from "../stacks/commit-actions";
import { LOCAL_AUTHOR } from "../stacks/history";
import { PlanDialog } from "../stacks/plan-dialog";
import { EquivalentCommand } from "../ui/copyable";
import { Dialog } from "../ui/dialog";
import { Form } from "../ui/form";
import { shellCommand } from "../ui/shell";
import { variablesPath } from "./requests";

interface Props {
  stack: string;
  isFollowed: boolean;
  onClose: () => void;
}

/** Applies the stored variables. If that needs the project's files, a followed stack gets them from its repository. */
export function ApplyVariablesDialog({ stack, isFollowed, onClose }: Props) {
  const [refusal, setRefusal] = useState("");
  const send = async (query: string): Promise<Plan> => {
    try {
      return await sendJson("POST", `${variablesPath(stack)}/apply?${query}`, { By: LOCAL_AUTHOR });
    } catch (error) {
      if (error instanceof ApiError && error.code === "checkout_required") setRefusal(error.message);
      throw error;
    }
  };
  const deploy = async (): Promise<void> => {
    onClose();
    void rebuildFromGit(stack);
  };

  const title = `Apply the variables of ${stack}`;
  if (refusal && isFollowed) {
    return (
      <Dialog title={title} onClose={onClose}>
        <Form action="Build and deploy" submit={deploy} onCancel={onClose}>
          <p>
            These values need the files in the repository, as a build argument does. To apply them, the cluster builds
            and deploys the latest commit.
          </p>
          <details>
            <summary>Details</summary>
            <pre class="stacks-text">{refusal}</pre>
          </details>
        </Form>
      </Dialog>
    );
  }
  return (
    <PlanDialog
      title={title}
      action="Apply"
      successMessage={`Updating ${stack}.`}
      planner={() => planRequest(send)}
      onClose={onClose}
    >
      <EquivalentCommand lines={[shellCommand(["shoal", "env", "apply", "-p", stack])]} />
    </PlanDialog>
  );
}
