import { Notice } from "../ui/notice";
import type { Project } from "./requests";

/** Renders what could surprise the user about the project's files. */
export function ProjectNotices({ project, overrideRemedy }: { project: Project; overrideRemedy: string }) {
  const { Name, NewOverrideFile, ProjectError } = project;
  return (
    <>
      {ProjectError && <Notice tone="bad">The project cannot be read, so its build may fail: {ProjectError}</Notice>}
      {NewOverrideFile && (
        <Notice tone="warn">
          Stack {Name} will also use {NewOverrideFile}, which often holds development settings. To deploy without it,{" "}
          {overrideRemedy}.
        </Notice>
      )}
    </>
  );
}
