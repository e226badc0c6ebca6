import { FindingList } from "../findings/list";
import { services } from "../live";
import { pageUrl } from "../router";
import { ServiceEndpoints } from "../services/endpoints";
import { BuildLog } from "../stacks/build-log";
import { type Deploy, type StackDetails, useStackDetails } from "../stacks/history";
import { RevisionItem } from "../stacks/revision-item";
import { Loading } from "../ui/loading";
import { Notice } from "../ui/notice";
import { PageHeader } from "../ui/page-header";

function Addresses({ stack }: { stack: string }) {
  const members = [...services.value.values()].filter((service) => service.stack === stack);
  const hasAddresses = members.some(({ urls, ports }) => urls?.length || ports.length);
  return (
    <section aria-label="Addresses">
      <h2>Addresses</h2>
      {hasAddresses ? <ServiceEndpoints services={members} /> : <p>No service has a domain or a published port.</p>}
    </section>
  );
}

/** A stack that already followed gets no new build if only its token has changed. It then keeps its `Commit`. */
function findDeploy(details: StackDetails, previousBuild: number): Deploy | undefined {
  const first = details.Commit ? 1 : previousBuild + 1;
  return details.History.findLast(({ Build = 0 }) => Build >= first);
}

function Progress({ details, deploy }: { details: StackDetails; deploy: Deploy | undefined }) {
  if (!deploy?.Build) {
    if (!details.Follow) return <Notice tone="warn">This stack does not follow a repository.</Notice>;
    return details.Trouble ? <Notice tone="bad">{details.Trouble}</Notice> : <Loading />;
  }
  return (
    <>
      <ul aria-label="Deploy" aria-live="polite">
        <RevisionItem stack={details.Name} revision={deploy} title={`Build ${deploy.Build}`} />
      </ul>
      {deploy.Status === "failed" && <FindingList stack={details.Name} />}
      {deploy.Status === "failed" && (
        <p>
          Push a correction, or change the <a href={pageUrl("stacks", details.Name, "variables")}>variables</a> and
          choose Deploy from Git.
        </p>
      )}
      {deploy.Status === "succeeded" && <Addresses stack={details.Name} />}
      <div>
        <h2>Build log</h2>
        <BuildLog key={deploy.Build} stack={details.Name} build={deploy.Build} />
      </div>
    </>
  );
}

/** Shows the build that connecting has started, and then the site's addresses. */
export function FirstDeploy({ stack, previousBuild }: { stack: string; previousBuild: number }) {
  const [loaded, error] = useStackDetails([stack]);
  const details = loaded?.[0];
  return (
    <>
      <PageHeader title={`Deploy of ${stack}`}>
        <a class="button" href={pageUrl("stacks", stack)}>
          Open the stack
        </a>
      </PageHeader>
      <div class="connect-section">
        {error && <p class="error-text">{error}</p>}
        <p>{details?.CommitRole?.Description}</p>
        {details && <Progress details={details} deploy={findDeploy(details, previousBuild)} />}
      </div>
    </>
  );
}
