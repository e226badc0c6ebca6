import { useState } from "preact/hooks";
import { sendJson } from "../api";
import { canCall } from "../session";
import { stackPath } from "../stacks/history";
import { CopyableText, EquivalentCommand } from "../ui/copyable";
import { useFetch, usePolling } from "../ui/data-hooks";
import { Dialog } from "../ui/dialog";
import { Form } from "../ui/form";
import { PropertyList } from "../ui/property-list";
import { shellCommand } from "../ui/shell";
import { RelativeTime } from "../ui/time";
import { toast } from "../ui/toast";
import "./connect.css";

const REFRESH_INTERVAL_MS = 5000;

interface Webhook {
  Exists: boolean;
  URL: string; // empty while the dashboard has no domain
  CalledAt: string | null;
}

interface IssuedSecret {
  URL: string;
  Secret: string;
}

type Action = "create" | "rotate" | "rm";

const ACTIONS = {
  create: {
    label: "Create webhook",
    effect: "You get a URL and a secret to enter in GitHub, GitLab, Gitea or Forgejo.",
  },
  rotate: {
    label: "Replace secret",
    effect: "Calls with the old secret fail. Until the Git server has the new one, only polling finds new commits.",
  },
  rm: {
    label: "Remove webhook",
    effect: "The cluster keeps polling the repository. Remove the webhook from the Git server too.",
  },
};

const webhookPath = (stack: string): string => `${stackPath(stack)}/follow/webhook`;

function SecretDialog({ stack, issued, onClose }: { stack: string; issued: IssuedSecret; onClose: () => void }) {
  return (
    <Dialog title={`Webhook of ${stack}`}>
      <p>Enter both in the repository's webhook settings, for push events as JSON. The secret is shown only once.</p>
      {issued.URL && <CopyableText label="URL" text={issued.URL} />}
      <CopyableText label="Secret" text={issued.Secret} />
      <div class="actions end">
        <button class="primary" onClick={onClose}>
          I have saved the secret
        </button>
      </div>
    </Dialog>
  );
}

function ActionDialog({ stack, action, onClose }: { stack: string; action: Action; onClose: () => void }) {
  const [issued, setIssued] = useState<IssuedSecret | null>(null);
  const { label, effect } = ACTIONS[action];

  const submit = async (): Promise<void> => {
    if (action === "rm") {
      await sendJson("DELETE", webhookPath(stack));
      toast(`${stack} no longer has a webhook.`);
      return onClose();
    }
    const path = action === "rotate" ? `${webhookPath(stack)}/rotate` : webhookPath(stack);
    setIssued(await sendJson<IssuedSecret>("POST", path));
  };
  if (issued) return <SecretDialog stack={stack} issued={issued} onClose={onClose} />;
  return (
    <Dialog title={`${label}?`} onClose={onClose}>
      <Form danger={action !== "create"} action={label} submit={submit} onCancel={onClose}>
        <p>{effect}</p>
        <EquivalentCommand lines={[shellCommand(["shoal", "stack", "webhook", action, stack])]} />
      </Form>
    </Dialog>
  );
}

function WebhookState({ webhook, choose }: { webhook: Webhook; choose: (action: Action) => void }) {
  if (!webhook.Exists && !webhook.URL) {
    return <p>With a webhook, a push deploys immediately. It needs a domain for the dashboard.</p>;
  }
  if (!webhook.Exists) {
    return (
      <>
        <p>With a webhook, a push deploys immediately instead of at the next poll.</p>
        <div class="actions">
          <button onClick={() => choose("create")}>{ACTIONS.create.label}</button>
        </div>
      </>
    );
  }
  const lastCall = webhook.CalledAt && <RelativeTime at={Date.parse(webhook.CalledAt) / 1000} />;
  return (
    <>
      <PropertyList
        items={[
          ["URL", webhook.URL || "none while the dashboard has no domain"],
          ["Last call", lastCall || "none with the current secret"],
        ]}
      />
      <div class="actions">
        <button onClick={() => choose("rotate")}>{ACTIONS.rotate.label}</button>
        <button class="quiet destructive" onClick={() => choose("rm")}>
          {ACTIONS.rm.label}
        </button>
      </div>
    </>
  );
}

function WebhookSection({ stack }: { stack: string }) {
  const [webhook, , reload] = useFetch<Webhook>(webhookPath(stack));
  const [action, setAction] = useState<Action | null>(null);
  usePolling(reload, REFRESH_INTERVAL_MS);
  const close = (): void => {
    setAction(null);
    void reload();
  };
  if (!webhook) return null;
  return (
    <>
      <section class="connect-section connect-repository" aria-label="Webhook">
        <h2>Webhook</h2>
        <WebhookState webhook={webhook} choose={setAction} />
      </section>
      {action && <ActionDialog stack={stack} action={action} onClose={close} />}
    </>
  );
}

/** Shows a followed stack's webhook to those who can manage it. */
export function WebhookPanel({ stack }: { stack: string }) {
  if (!canCall("GET /shoal/v1/cluster/stacks/{name}/follow/webhook")) return null;
  return <WebhookSection key={stack} stack={stack} />;
}
