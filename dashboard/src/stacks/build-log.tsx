import { stripAnsi } from "../logs/ansi";
import { useFetch } from "../ui/data-hooks";
import { Dialog } from "../ui/dialog";
import { Loading } from "../ui/loading";
import { stackPath } from "./history";

interface Build {
  Log: string;
}

export function BuildLog({ stack, build }: { stack: string; build: number }) {
  const [loaded, error] = useFetch<Build>(`${stackPath(stack)}/builds/${build}`);
  const text = loaded?.Log.split("\n").map(stripAnsi).join("\n");
  return (
    <>
      {error && <p class="error-text">{error}</p>}
      {!error && !loaded && <Loading />}
      {loaded && (
        <div class="stacks-log" role="region" aria-label="Build log" tabIndex={0}>
          <pre class="stacks-text">{text || "No output."}</pre>
        </div>
      )}
    </>
  );
}

export function BuildLogDialog({ stack, build, onClose }: { stack: string; build: number; onClose: () => void }) {
  return (
    <Dialog wide title={`Build ${build} of ${stack}`} onClose={onClose}>
      <BuildLog stack={stack} build={build} />
    </Dialog>
  );
}
