import { useState } from "preact/hooks";
import type { Health } from "../health";
import { nodes, services } from "../live";
import { pageUrl } from "../router";
import { DeployProblemView, explainDeployProblem } from "../stacks/deploy-problem";
import { ReasonSummary } from "../ui/message";
import { ReasonNotice } from "../ui/notice";
import { Status } from "../ui/status";
import { describeFinding } from "./causes";
import { type Finding, findingTone } from "./finding";
import "./findings.css";
import { Remedy } from "./remedy";
import { clusterFindings, findings, statusNotices } from "./store";

const COLLAPSED_COUNT = 5; // findings shown until the user expands the list

function subjectUrl({ SubjectType, Subject }: Finding): string | undefined {
  if (SubjectType === "cluster") return undefined;
  const page = `${SubjectType}s`;
  if (SubjectType === "stack" || SubjectType === "volume") return pageUrl(page, Subject);
  const candidates = SubjectType === "node" ? nodes.value : services.value;
  const subject = [...candidates.values()].find(({ name }) => name === Subject);
  return subject && pageUrl(page, subject.id);
}

function FindingText({ finding }: { finding: Finding }) {
  if (!finding.Cause && explainDeployProblem(finding))
    return <DeployProblemView key={finding.Subject} finding={finding} />;
  return (
    <>
      <a href={subjectUrl(finding)} title={finding.Text}>
        <ReasonSummary reason={describeFinding(finding)} />
      </a>
      <Remedy key={finding.Subject} finding={finding} />
    </>
  );
}

export function FindingItem({ finding }: { finding: Finding }) {
  return (
    <li>
      <Status tone={findingTone(finding)} />
      <FindingText finding={finding} />
    </li>
  );
}

/** Lists the cluster's findings and notices, or those of one stack, with links to their subjects. */
export function FindingList({ stack }: { stack?: string }) {
  const [isExpanded, setExpanded] = useState(false);
  const problems = stack === undefined ? clusterFindings.value : (findings.value ?? []);
  const list = [...problems, ...statusNotices.value].filter(({ Stack }) => stack === undefined || Stack === stack);
  if (!list.length) return null;
  return (
    <div class="findings">
      <ul>
        {(isExpanded ? list : list.slice(0, COLLAPSED_COUNT)).map((finding) => (
          <FindingItem finding={finding} />
        ))}
      </ul>
      {list.length > COLLAPSED_COUNT && (
        <button class="quiet" onClick={() => setExpanded(!isExpanded)}>
          {isExpanded ? "Show less" : `Show ${list.length - COLLAPSED_COUNT} more`}
        </button>
      )}
    </div>
  );
}

/** Shows on a service's page that its image is outdated. */
export function OutdatedImageNotice({ serviceId }: { serviceId: string }) {
  const notice = statusNotices.value.find(({ Upgrade }) => Upgrade?.ServiceID === serviceId);
  return notice ? <ReasonNotice tone="warn" reason={notice.Text} footer={<Remedy finding={notice} />} /> : null;
}

/** Shows the findings on their subject's own page. Without any, it shows the reason for the subject's status. */
export function FindingNotices({ health }: { health: Health }) {
  const list = health.findings ?? [];
  if (!list.length) return health.reason ? <ReasonNotice tone={health.tone} reason={health.reason} /> : null;
  return (
    <>
      {list.map((finding) => (
        <ReasonNotice
          tone={findingTone(finding)}
          reason={describeFinding(finding)}
          footer={<Remedy finding={finding} isOnOwnPage />}
        />
      ))}
    </>
  );
}
