/** The steps from an empty cluster to a running site. Each one reads from the cluster whether it is done. */
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { BACKUPS_PATH } from "../backups/requests";
import { AddDomainDialog, listRoutableServices } from "../domains/add-dialog";
import { isOwnDomain } from "../domains/routes";
import { services } from "../live";
import { RECEIVERS_PATH } from "../notifications/receivers";
import { pageUrl } from "../router";
import { session } from "../session";
import { stackPath } from "../stacks/history";
import { productionStacks } from "../stacks/list";
import { useFetch } from "../ui/data-hooks";
import { Status } from "../ui/status";
import { type User, USERS_PATH } from "../users/requests";
import { ScheduleBackupsButton } from "../volumes/schedule-dialog";
import type { Volume } from "../volumes/cluster";
import { VOLUMES_PATH } from "../volumes/use-volumes";

interface StepProps {
  title: string;
  text: string;
  isDone: boolean;
  children?: ComponentChildren;
}

function Step({ title, text, isDone, children }: StepProps) {
  return (
    <li aria-label={title}>
      <div class="overview-step-text">
        <h3>
          {title} {isDone && <Status tone="good">done</Status>}
        </h3>
        <p class="hint">{text}</p>
      </div>
      <div class="actions">{children}</div>
    </li>
  );
}

function ApplicationStep({ stack }: { stack: string | undefined }) {
  return (
    <Step
      title="Application"
      text="The cluster builds and deploys each commit of your repository."
      isDone={services.value.size > 0}
    >
      {stack ? (
        <a class="button" href={pageUrl("stacks", stack, "deploys")}>
          Show the deploys
        </a>
      ) : (
        <>
          <a class="button primary" href={pageUrl("connect")}>
            Connect a repository
          </a>
          <a class="button" href={pageUrl("deploy")}>
            Deploy a compose file
          </a>
        </>
      )}
    </Step>
  );
}

function VariablesStep({ stack }: { stack: string }) {
  const [variables] = useFetch<unknown[]>(`${stackPath(stack)}/variables`);
  return (
    <Step
      title="Variables"
      text={`Store the passwords and settings of ${stack} in the cluster.`}
      isDone={Boolean(variables?.length)}
    >
      <a class="button" href={pageUrl("stacks", stack, "variables")}>
        Import an env file
      </a>
    </Step>
  );
}

function DomainStep() {
  const [isAdding, setAdding] = useState(false);
  const hasDomain = [...services.value.values()].some(({ urls }) => urls?.some(isOwnDomain));
  return (
    <Step title="Domain" text="Once a service is deployed, a few compose lines serve it over HTTPS." isDone={hasDomain}>
      {listRoutableServices().length > 0 && <button onClick={() => setAdding(true)}>Add a domain</button>}
      {isAdding && <AddDomainDialog onClose={() => setAdding(false)} />}
    </Step>
  );
}

function TargetStep() {
  const [targets] = useFetch<unknown[]>(`${BACKUPS_PATH}/targets`);
  return (
    <Step
      title="Backup target"
      text="Choose where encrypted backups go, before a compose file refers to it."
      isDone={Boolean(targets?.length)}
    >
      <a class="button" href={pageUrl("targets")}>
        Add a backup target
      </a>
    </Step>
  );
}

function VolumeBackupsStep() {
  const volumes = useFetch<Volume[]>(`${VOLUMES_PATH}?entries=1`)[0] ?? [];
  const scheduled = volumes.filter(({ Target }) => Target).length;

  let text = "Once a service has a volume, a few compose lines back it up.";
  if (scheduled) text = `Volumes with a backup schedule: ${scheduled} of ${volumes.length}.`;
  return (
    <Step title="Volume backups" text={text} isDone={scheduled > 0}>
      <ScheduleBackupsButton volumes={volumes} />
    </Step>
  );
}

function NotificationsStep() {
  const [receivers] = useFetch<unknown[]>(RECEIVERS_PATH);
  return (
    <Step
      title="Notifications"
      text="Add one receiver for alerts, and another for successful deploys."
      isDone={Boolean(receivers?.length)}
    >
      <a class="button" href={pageUrl("notify")}>
        Add a receiver
      </a>
    </Step>
  );
}

function TeammatesStep() {
  const [users] = useFetch<User[]>(USERS_PATH);
  const hasTeammates = users?.some(({ Spec }) => Spec.Name !== session.value?.user?.name) ?? false;
  return (
    <Step title="Teammates" text="Give each teammate a role and a token." isDone={hasTeammates}>
      <a class="button" href={pageUrl("users")}>
        Add a teammate
      </a>
    </Step>
  );
}

export function SetupSteps() {
  const stack = productionStacks.value[0]?.name;
  return (
    <ol>
      <TargetStep />
      <ApplicationStep stack={stack} />
      {stack ? (
        <VariablesStep stack={stack} />
      ) : (
        <Step
          title="Variables"
          text="Enter them when you connect a repository, or import an env file later."
          isDone={false}
        />
      )}
      <DomainStep />
      <VolumeBackupsStep />
      <NotificationsStep />
      <TeammatesStep />
    </ol>
  );
}
