import type { Service } from "../state";
import { askConfirmation } from "../ui/dialog";
import { runWithProgress, runWithToast } from "../ui/toast";
import { startServices, stopServices } from "./lifecycle";

/** Renders the Start and Stop buttons of the stack or service `name`. A partly stopped stack has both. */
export function StopStartButtons({ name, services }: { name: string; services: readonly Service[] }) {
  const stopped = services.filter((service) => service.stopped);
  const start = (): Promise<boolean> =>
    runWithToast(() => startServices(stopped, services.length === 1), `Starting ${name}.`);
  const stop = async (): Promise<void> => {
    const text = `All tasks of ${name} stop until you start or deploy it again. Settings and volumes are kept.`;
    if (!(await askConfirmation({ title: `Stop ${name}?`, text, action: "Stop", danger: true }))) return;
    await runWithProgress(`Stopping ${name}.`, (report) => stopServices(services, report), `Stopped ${name}.`);
  };
  return (
    <>
      {stopped.length > 0 && <button onClick={() => void start()}>Start</button>}
      {stopped.length < services.length && <button onClick={() => void stop()}>Stop</button>}
    </>
  );
}
