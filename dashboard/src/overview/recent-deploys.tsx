import { stacks } from "../live";
import { pageUrl } from "../router";
import { deployKey, useStackDetails } from "../stacks/history";
import { RevisionItem } from "../stacks/revision-item";
import { Loading } from "../ui/loading";

const MAX_DEPLOYS = 4;

/** Lists the newest deploys across all stacks. */
export function RecentDeploys() {
  const recent = [...stacks.value.values()].filter(({ revision }) => revision).sort((a, b) => b.at - a.at);
  const [details, error] = useStackDetails(recent.slice(0, MAX_DEPLOYS).map(({ name }) => name));
  if (!details) return error ? <p class="error-text">{error}</p> : <Loading />;
  const deploys = details
    .flatMap((each) => each.History.map((revision) => ({ stack: each.Name, revision })))
    .sort((a, b) => Date.parse(b.revision.At) - Date.parse(a.revision.At));
  if (!deploys.length) return <p class="hint">None is recorded. Those of docker stack deploy never are.</p>;
  return (
    <ul>
      {deploys.slice(0, MAX_DEPLOYS).map(({ stack, revision }) => (
        <RevisionItem
          key={`${stack} ${deployKey(revision)}`}
          stack={stack}
          revision={revision}
          title={<a href={pageUrl("stacks", stack)}>{revision.Number ? `${stack} #${revision.Number}` : stack}</a>}
        />
      ))}
    </ul>
  );
}
