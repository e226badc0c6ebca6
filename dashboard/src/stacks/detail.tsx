import { sendJson } from "../api";
import { FollowedRepository } from "../connect/followed-repository";
import { WebhookPanel } from "../connect/webhook";
import { FindingList } from "../findings/list";
import { services } from "../live";
import { findPreview } from "../previews/store";
import { resolveLogTarget } from "../logs";
import { LogPanel } from "../logs/panel";
import { navigate, pageUrl } from "../router";
import { ServiceEndpoints } from "../services/endpoints";
import { ServiceTable } from "../services/list";
import { StopStartButtons } from "../services/stop-start";
import { canManage } from "../session";
import type { Service, Stack } from "../state";
import { ActionButton } from "../ui/action-button";
import { askConfirmation } from "../ui/dialog";
import { EmptyState } from "../ui/empty-state";
import { Loading } from "../ui/loading";
import { PageHeader } from "../ui/page-header";
import { PropertyList } from "../ui/property-list";
import { Status } from "../ui/status";
import { RelativeTime } from "../ui/time";
import { runWithToast } from "../ui/toast";
import { formatCount } from "../ui/units";
import { StackVariables } from "../variables/list";
import { Commit } from "./commit";
import { deployFromGit } from "./commit-actions";
import { Deploys } from "./deploys";
import { type ServingRevision, type StackDetails, stackPath, useStackDetails } from "./history";
import { summarizeStack } from "./list";
import { removePreview } from "./previews";
import { StackStorage } from "./storage";

const TABS = { status: "Status", deploys: "Deploys", variables: "Variables", logs: "Logs", storage: "Storage" };

async function remove(name: string, serviceCount: number, repository = ""): Promise<void> {
  const preview = findPreview(name);
  if (preview) {
    if (await removePreview(preview)) navigate(pageUrl("stacks"));
    return;
  }
  const text = [
    `This removes ${formatCount(serviceCount, "service")} and the stack's networks, secrets and configs that nothing else uses.`,
    repository && `The stack stops following ${repository}.`,
    "Volumes and stored variables are kept. You can then remove the variables under Stacks.",
  ].join(" ");
  if (!(await askConfirmation({ title: `Remove stack ${name}?`, text, action: "Remove", danger: true }))) return;
  if (await runWithToast(() => sendJson("DELETE", stackPath(name)), `Removed ${name}.`)) navigate(pageUrl("stacks"));
}

function Serving({ revisions }: { revisions: ServingRevision[] }) {
  return (
    <>
      {revisions.map(({ Revision, Source, Services }) => (
        <div key={`${Revision} ${Services[0]}`}>
          {Source ? <Commit source={Source} /> : `Revision ${Revision}`}
          {revisions.length > 1 && <span class="hint"> ({Services.join(", ")})</span>}
        </div>
      ))}
    </>
  );
}

function Summary({ stack, details, members }: { stack: Stack; details: StackDetails | undefined; members: Service[] }) {
  const serving = details?.Serving ?? [];
  const hasAddresses = members.some(({ urls, ports }) => urls?.length || ports.length);
  return (
    <>
      <FindingList stack={stack.name} />
      <PropertyList
        items={[
          ["Addresses", hasAddresses && <ServiceEndpoints services={members} />],
          ["Serving", serving.length > 0 && <Serving revisions={serving} />],
          ["Revision", stack.revision ? [stack.revision, stack.status].filter(Boolean).join(", ") : "none"],
          ["Deployed", stack.at > 0 && <RelativeTime at={stack.at} />],
          ["Deployed by", stack.by !== details?.Follow?.URL && stack.by],
          ["Strict", details?.Strict === false && "off: deploys go ahead even if they would stop to prevent harm"],
        ]}
      />
      {members.length ? <ServiceTable services={members} /> : <EmptyState title="No services" />}
      {details && <FollowedRepository details={details} />}
      {details?.Follow && <WebhookPanel stack={stack.name} />}
    </>
  );
}

function StackLogs({ stack }: { stack: string }) {
  const target = resolveLogTarget(stack, "", "", "");
  if (!target) return <EmptyState title="No services" />;
  return (
    <div class="logs stacks-logs">
      <LogPanel {...target} />
    </div>
  );
}

/** Shows everything about one application. `tab` is a key of `TABS`. */
export function StackDetail({ stack, tab }: { stack: Stack; tab: string }) {
  const [loaded, error] = useStackDetails([stack.name], true);
  const details = loaded?.[0];
  const members = [...services.value.values()].filter((service) => service.stack === stack.name);
  const { tone, label } = summarizeStack(stack, members);
  return (
    <>
      <PageHeader
        title={stack.name}
        breadcrumbs={[{ title: "Stacks", href: pageUrl("stacks") }]}
        note={<Status tone={tone}>{label}</Status>}
      >
        {canManage(stack.name) && (
          <>
            {details?.Follow && (
              <ActionButton class="primary" onClick={() => deployFromGit(stack.name)}>
                Deploy from Git
              </ActionButton>
            )}
            {details && !details.Follow && (
              <a class="button" href={pageUrl("deploy", { stack: stack.name })}>
                Deploy
              </a>
            )}
            <StopStartButtons name={stack.name} services={members} isStack />
            <ActionButton
              class="quiet destructive"
              onClick={() => remove(stack.name, members.length, details?.Follow?.URL)}
            >
              Remove
            </ActionButton>
          </>
        )}
      </PageHeader>
      <nav class="tabs" aria-label="Application">
        {Object.entries(TABS).map(([key, title]) => (
          <a key={key} href={pageUrl("stacks", stack.name, key)} aria-current={key === tab ? "page" : undefined}>
            {title}
          </a>
        ))}
      </nav>
      {error && <p class="error-text">{error}</p>}
      {tab === "status" && <Summary stack={stack} details={details} members={members} />}
      {tab === "deploys" && (details ? <Deploys stack={stack} details={details} /> : <Loading />)}
      {tab === "variables" && <StackVariables stack={stack} isFollowed={Boolean(details?.Follow)} />}
      {tab === "logs" && <StackLogs stack={stack.name} />}
      {tab === "storage" && <StackStorage stack={stack.name} members={members} />}
      {!Object.hasOwn(TABS, tab) && <EmptyState title="Page not found" />}
    </>
  );
}
