import { CredentialsDialog } from "../images/credentials-dialog";
import { CREDENTIALS_PATH } from "../images/login";
import { healthByService, services } from "../live";
import { RECEIVERS_PATH } from "../notifications/receivers";
import { pageUrl } from "../router";
import { approveUpdate } from "../services/canary";
import { RollbackDialog } from "../services/dialogs";
import { startServices } from "../services/lifecycle";
import { canCall, canManage } from "../session";
import { deployFromGit } from "../stacks/commit-actions";
import type { Service } from "../state";
import { ActionButton } from "../ui/action-button";
import { Message } from "../ui/message";
import { SuggestedFix } from "../ui/suggested-fix";
import { runWithToast } from "../ui/toast";
import { explainCause } from "./causes";
import type { Finding } from "./finding";
import { openRemedyDialog } from "./remedy-dialog";
import { UpgradeRemedy } from "./upgrade";

function CredentialsButton({ finding: { Cause } }: { finding: Finding }) {
  if (!canCall(`POST ${CREDENTIALS_PATH}`)) return null;
  const open = (): void =>
    openRemedyDialog((close) => <CredentialsDialog registry={Cause?.Registry ?? ""} onClose={close} />);
  return (
    <button class="small primary" onClick={open}>
      {Cause?.Kind === "credentials_failing" ? "Replace credentials" : "Store credentials"}
    </button>
  );
}

function StartButton({ service }: { service: Service }) {
  const start = (): Promise<boolean> => runWithToast(() => startServices([service], true), `Starting ${service.name}.`);
  return (
    <ActionButton class="small primary" onClick={start}>
      Start
    </ActionButton>
  );
}

function ServiceButtons({ finding: { Cause, DeployProblem, Subject } }: { finding: Finding }) {
  const service = [...services.value.values()].find(({ name }) => name === Subject);
  if (!service) return null;
  const running = healthByService.value.get(service.id)?.running ?? 0;
  const isAllowed = canManage(service.stack);
  const rollBack = (): void =>
    openRemedyDialog((close) => <RollbackDialog service={service} running={running} onClose={close} />);
  return (
    <>
      {isAllowed && Cause?.Kind === "awaits_approval" && (
        <ActionButton class="small primary" onClick={() => approveUpdate(service)}>
          Approve
        </ActionButton>
      )}
      {isAllowed && DeployProblem && (
        <ActionButton class="small" onClick={() => deployFromGit(service.stack)}>
          Retry
        </ActionButton>
      )}
      {isAllowed && Cause?.Kind === "stays_down" && <StartButton service={service} />}
      {isAllowed && Cause?.Kind !== "tasks_failing" && Cause?.Kind !== "stays_down" && (
        <button class="small" onClick={rollBack}>
          Roll back
        </button>
      )}
      <a class="button small" href={pageUrl("logs", { service: service.id })}>
        Show the logs
      </a>
    </>
  );
}

function Buttons({ finding, isOnOwnPage }: Props) {
  switch (finding.Cause?.Kind) {
    case "pull_denied":
    case "credentials_failing":
      return (
        <>
          <CredentialsButton finding={finding} />
          {finding.DeployProblem && canManage(finding.Subject) && (
            <ActionButton class="small" onClick={() => deployFromGit(finding.Subject)}>
              Retry
            </ActionButton>
          )}
        </>
      );
    case "receiver_failing":
      if (!canCall(`GET ${RECEIVERS_PATH}`)) return null;
      return (
        <a class="button small" href={pageUrl("notify")}>
          Show the receivers
        </a>
      );
    case "stays_down":
      return <ServiceButtons finding={finding} />; // the service's own page starts only a stopped service
    default:
      return isOnOwnPage ? null : <ServiceButtons finding={finding} />;
  }
}

interface Props {
  finding: Finding;
  /** Whether this is the page of the finding's subject, which already has that object's buttons. */
  isOnOwnPage?: boolean;
}

/** Shows what helps: a sentence and buttons if the cause is known, and otherwise the server's suggestion. */
export function Remedy({ finding, isOnOwnPage = false }: Props) {
  if (finding.Upgrade) return <UpgradeRemedy finding={finding} upgrade={finding.Upgrade} />;
  const explanation = explainCause(finding);
  if (!explanation) return finding.Remedy ? <SuggestedFix step={finding.Remedy} /> : null;
  return (
    <div class="findings-remedy">
      <p class="hint">
        <Message text={explanation.advice} />
      </p>
      <div class="actions">
        <Buttons finding={finding} isOnOwnPage={isOnOwnPage} />
      </div>
      {explanation.headline && (
        <details>
          <summary>Details</summary>
          <p>
            <Message text={finding.Text} />
          </p>
        </details>
      )}
    </div>
  );
}
