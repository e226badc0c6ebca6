import { StoredFileList } from "../resources/files";

export default function Configs() {
  return <StoredFileList kind="configs" />;
}
