/** Stores everything that the form has collected, and follows the repository. */
import { ApiError } from "../api";
import { UPGRADE_MESSAGE, isSupported } from "../older-manager";
import { toast } from "../ui/toast";
import { updateVariables } from "../variables/requests";
import { strictCommand } from "./commands";
import type { InspectedRepository } from "./repository-form";
import { type StackSetup, checkFollowUpdate, sendConnection, setStrict, updateFollow, withNewSecret } from "./requests";

/** Managers of version 0.7.0 have no request that does it all in one transaction. */
async function connectStepwise({ project, settings }: InspectedRepository, setup: StackSetup): Promise<void> {
  if (setup.EnvFiles.some(({ Content }) => Content)) throw new ApiError(UPGRADE_MESSAGE, 404);
  await checkFollowUpdate(project.Name, settings, project.Current);
  if (Object.keys(setup.Set).length) await updateVariables(project.Name, { Set: setup.Set });

  const isStrictStored = await setStrict(project.Name, setup.Strict);
  if (setup.Strict && !isStrictStored) {
    const remedy = `After the upgrade, run: ${strictCommand(project.Name, true)}`;
    toast(`Stack ${project.Name} is not strict, because a manager runs an older release. ${remedy}`, true);
  }
  await updateFollow(project.Name, settings, project.Current);
}

export async function connectStack(repository: InspectedRepository, setup: StackSetup): Promise<void> {
  const { project, settings, key } = repository;
  const connect = async (): Promise<void> => {
    const isConnected = await isSupported(sendConnection(project.Name, settings, project.Current, setup));
    if (!isConnected) await connectStepwise(repository, setup);
  };
  if (settings.Secret) await withNewSecret(settings.Secret, key, connect);
  else await connect();
}
