import { StoredFileList } from "../resources/files";

export default function Secrets() {
  return <StoredFileList kind="secrets" />;
}
