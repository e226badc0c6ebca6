import { useLayoutEffect, useRef, useState } from "preact/hooks";
import type { PageProps } from "../router";
import { EmptyState } from "../ui/empty-state";
import { PageHeader } from "../ui/page-header";
import type { EnvFileInputs } from "./env-files";
import { FirstDeploy } from "./first-deploy";
import { ProjectForm } from "./project-form";
import { EMPTY_DRAFT, type InspectedRepository, RepositoryForm } from "./repository-form";
import { canFollow } from "./requests";
import "./connect.css";

/** Holds what was typed in both steps, so that going back loses nothing. */
function ConnectSteps() {
  const [draft, setDraft] = useState(EMPTY_DRAFT);
  const [values, setValues] = useState(new Map<string, string>());
  const [envFiles, setEnvFiles] = useState<EnvFileInputs>(new Map());
  const [isStrict, setIsStrict] = useState(true);
  const [repository, setRepository] = useState<InspectedRepository | null>(null);

  // Each step removes the button that had the focus.
  const element = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => {
    if (draft.URL) element.current?.querySelector<HTMLElement>("input, button")?.focus();
  }, [repository]);

  return (
    <div ref={element} class="connect-steps">
      {repository ? (
        <ProjectForm
          repository={repository}
          values={values}
          onChange={(name, value) => setValues((typed) => new Map(typed).set(name, value))}
          envFiles={envFiles}
          onEnvFileChange={(name, change) =>
            setEnvFiles((inputs) => new Map(inputs).set(name, { ...inputs.get(name), ...change }))
          }
          isStrict={isStrict}
          onStrictChange={setIsStrict}
          onBack={() => setRepository(null)}
        />
      ) : (
        <RepositoryForm
          draft={draft}
          onChange={(changes) => setDraft((typed) => ({ ...typed, ...changes }))}
          onInspected={setRepository}
        />
      )}
    </div>
  );
}

export default function Connect({ segments: [stack], query }: PageProps) {
  if (stack) return <FirstDeploy key={stack} stack={stack} previousBuild={Number(query.get("after")) || 0} />;
  return (
    <>
      <PageHeader title="Connect a repository" />
      {canFollow() ? <ConnectSteps /> : <EmptyState title="Only an admin can connect a repository" />}
    </>
  );
}
