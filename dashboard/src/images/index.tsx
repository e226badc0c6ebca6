import type { PageProps } from "../pages";
import { can } from "../session";
import { ACCOUNTS, Accounts } from "./accounts";
import { Repositories } from "./repositories";
import { Tags } from "./tags";

/** Lists the repositories in the cluster's registry, or the tags of one repository. */
export default function Images({ rest: [repository] }: PageProps) {
  if (repository) return <Tags key={repository} repository={repository} />;
  return (
    <>
      <Repositories />
      {can(`GET ${ACCOUNTS}`) && <Accounts />}
    </>
  );
}
