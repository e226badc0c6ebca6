import { useState } from "preact/hooks";
import { sendJson } from "../../api";
import { ActionButton } from "../../ui/action-button";
import { useFetch, usePolling } from "../../ui/data-hooks";
import { Loading } from "../../ui/loading";
import { Notice } from "../../ui/notice";
import { PropertyList } from "../../ui/property-list";
import { Status } from "../../ui/status";
import { AbsoluteTime } from "../../ui/time";
import { runWithToast } from "../../ui/toast";
import { EnableDomainDialog } from "./enable";
import { DOMAIN_PATH, type DashboardDomain } from "./requests";
import { DisableDomainDialog, ReplaceKeyDialog } from "./retire";

const PENDING_POLL_INTERVAL_MS = 2000;
const POLL_INTERVAL_MS = 10_000;
const STATES = {
  pending: { tone: "busy", label: "Waiting for a certificate" },
  ready: { tone: "good", label: "Ready" },
  failed: { tone: "bad", label: "No valid certificate" },
} as const;

async function retryOrder({ Hostname }: DashboardDomain): Promise<void> {
  const path = `/shoal/v1/cluster/web/renew?${new URLSearchParams({ name: Hostname })}`;
  await runWithToast(() => sendJson("POST", path), `Requested a certificate for ${Hostname}.`);
}

/** Shows the dashboard's domain and its problems to an admin. */
export function DashboardDomainSection() {
  const [domain, error, reload] = useFetch<DashboardDomain>(`${DOMAIN_PATH}?check=1`, { isSnapshot: true });
  const [dialog, setDialog] = useState<"enable" | "disable" | "replace-key" | null>(null);
  usePolling(reload, domain?.State === "pending" ? PENDING_POLL_INTERVAL_MS : POLL_INTERVAL_MS);
  const closeDialog = (): void => {
    setDialog(null);
    void reload();
  };
  return (
    <section class="users-access" aria-label="Dashboard domain">
      <div class="section-header">
        <h2>Dashboard domain</h2>
        {domain && (
          <button onClick={() => setDialog("enable")}>{domain.IsEnabled ? "Change domain" : "Set a domain"}</button>
        )}
      </div>
      <p class="hint">With a domain, users open this dashboard in any browser, and sign in with their token.</p>
      {error && <Notice tone="warn">Failed to load the domain: {error}</Notice>}
      {!error && !domain && <Loading />}
      {domain?.IsEnabled && (
        <>
          <DomainDetails domain={domain} />
          <div class="actions">
            {domain.State === "failed" && (
              <ActionButton onClick={() => retryOrder(domain)}>Retry certificate</ActionButton>
            )}
            <button onClick={() => setDialog("replace-key")}>Replace key</button>
            <button onClick={() => setDialog("disable")}>Disable domain</button>
          </div>
        </>
      )}
      {domain && dialog === "enable" && <EnableDomainDialog domain={domain} onClose={closeDialog} />}
      {domain && dialog === "disable" && <DisableDomainDialog domain={domain} onClose={closeDialog} />}
      {domain && dialog === "replace-key" && <ReplaceKeyDialog domain={domain} onClose={closeDialog} />}
    </section>
  );
}

function DomainDetails({ domain }: { domain: DashboardDomain }) {
  const { tone, label } = STATES[domain.State ?? "pending"];
  const expiry = domain.Certificate && Date.parse(domain.Certificate.Until) / 1000;
  return (
    <>
      <PropertyList
        items={[
          ["URL", <a href={domain.URL}>{domain.URL}</a>],
          ["Status", <Status tone={tone}>{label}</Status>],
          ["Allowed networks", domain.Allow?.join(", ") || "Any address"],
          ["Certificate expires", expiry && <AbsoluteTime time={expiry} />],
        ]}
      />
      {domain.Problems?.map(({ Text, Remedy }) => (
        <Notice key={Text} tone="bad" fix={Remedy}>
          {Text}
        </Notice>
      ))}
      {domain.Warnings?.map((text) => (
        <Notice key={text} tone="warn">
          {text}
        </Notice>
      ))}
    </>
  );
}
