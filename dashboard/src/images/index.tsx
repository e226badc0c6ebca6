import type { PageProps } from "../pages";
import { can } from "../session";
import { ACCOUNTS, Accounts } from "./accounts";
import { Repositories } from "./repositories";
import { Tags } from "./tags";

/** What the cluster's registry has: all repositories, or the tags of one. */
export default function Images({ rest: [repository] }: PageProps) {
  if (repository) return <Tags key={repository} repository={repository} />;
  return (
    <>
      <Repositories />
      {can(`GET ${ACCOUNTS}`) && <Accounts />}
    </>
  );
}
