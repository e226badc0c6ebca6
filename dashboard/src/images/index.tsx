import type { PageProps } from "../router";
import { canCall } from "../session";
import { RegistryCredentials } from "./credentials";
import { CREDENTIALS_PATH } from "./login";
import { Repositories } from "./repositories";
import { Tags } from "./tags";

/** Lists the repositories in the cluster's registry, or the tags of one repository. */
export default function Images({ segments: [repository] }: PageProps) {
  if (repository) return <Tags key={repository} repository={repository} />;
  return (
    <>
      <Repositories />
      {canCall(`GET ${CREDENTIALS_PATH}`) && <RegistryCredentials />}
    </>
  );
}
