import { postWithProgress } from "../api";
import { BACKUPS_PATH } from "../backups/requests";
import { EquivalentCommand } from "../ui/copyable";
import { Dialog } from "../ui/dialog";
import { Form } from "../ui/form";
import { shellCommand } from "../ui/shell";
import { toast } from "../ui/toast";

export function VerifyDialog({ name, onClose }: { name: string; onClose: () => void }) {
  const submit = async (): Promise<void> => {
    await postWithProgress(`${BACKUPS_PATH}/check`, { Target: name }, () => undefined);
    toast(`Verified ${name}: no errors were found.`);
    onClose();
  };
  return (
    <Dialog title={`Verify ${name}`} onClose={onClose}>
      <Form action="Verify" submit={submit} onCancel={onClose}>
        <p>Shoal opens the repository and checks its integrity. No backup to it can run until the check ends.</p>
        <EquivalentCommand lines={[shellCommand(["shoal", "volume", "check", name])]} />
      </Form>
    </Dialog>
  );
}
