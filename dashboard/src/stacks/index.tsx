import { canFollow } from "../connect/requests";
import { connection, stacks } from "../live";
import { type PageProps, pageUrl } from "../router";
import { canCall } from "../session";
import { EmptyState } from "../ui/empty-state";
import { SearchField, searchText } from "../ui/search-field";
import { LoadingPage } from "../ui/loading";
import { PageHeader } from "../ui/page-header";
import { formatCount } from "../ui/units";
import { UndeployedVariables } from "../variables/undeployed";
import { StackDetail } from "./detail";
import { StackTable, productionStacks } from "./list";
import { PreviewSection } from "./previews";

export default function Stacks({ segments: [name, tab] }: PageProps) {
  if (connection.value.state === "waiting") return <LoadingPage title="Stacks" />;
  const stack = name === undefined ? undefined : stacks.value.get(name);
  if (stack) return <StackDetail key={stack.name} stack={stack} tab={tab || "status"} />;
  return (
    <>
      <PageHeader title="Stacks" note={<span class="hint">{formatCount(productionStacks.value.length, "stack")}</span>}>
        <SearchField label="Search stacks" />
        {canFollow() && (
          <a class="button" href={pageUrl("connect")}>
            Connect a repository
          </a>
        )}
        {canCall("POST /dashboard/project") && (
          <a class="button primary" href={pageUrl("deploy")}>
            Deploy
          </a>
        )}
      </PageHeader>
      {name !== undefined && <EmptyState title="Stack not found" />}
      {productionStacks.value.length ? (
        <StackTable search={searchText()} />
      ) : (
        <EmptyState title="No stacks yet">Deploy a compose file to create a stack.</EmptyState>
      )}
      <PreviewSection search={searchText()} />
      <UndeployedVariables />
    </>
  );
}
