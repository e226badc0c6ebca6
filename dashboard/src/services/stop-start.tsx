import type { Service } from "../state";
import { ActionButton } from "../ui/action-button";
import { askConfirmation } from "../ui/dialog";
import { runWithProgress, runWithToast } from "../ui/toast";
import { startServices, stopServices } from "./lifecycle";

const toSentence = (note: string): string => `${note.charAt(0).toUpperCase()}${note.slice(1)}.`;

interface Props {
  name: string;
  services: readonly Service[];
  isStack?: boolean;
}

/** Renders the Start and Stop buttons of the stack or service `name`. A partly stopped stack has both. */
export function StopStartButtons({ name, services, isStack = false }: Props) {
  const stopped = services.filter((service) => service.stopped);
  const start = (): Promise<boolean> =>
    runWithToast(
      () => startServices(stopped, !isStack),
      (notes) => [`Starting ${name}.`, ...notes.map(toSentence)].join(" "),
    );
  const stop = async (): Promise<void> => {
    const text = `All tasks of ${name} stop until you start or deploy it again. Settings and volumes are kept.`;
    if (!(await askConfirmation({ title: `Stop ${name}?`, text, action: "Stop", danger: true }))) return;
    await runWithProgress(
      `Stopping ${name}.`,
      (report) => stopServices(services, report, !isStack),
      `Stopped ${name}.`,
    );
  };
  return (
    <>
      {stopped.length > 0 && <ActionButton onClick={start}>Start</ActionButton>}
      {stopped.length < services.length && <ActionButton onClick={stop}>Stop</ActionButton>}
    </>
  );
}
