import { Notice } from "../ui/notice";

/** Any change to a service's spec also starts it. */
export const StartNotice = ({ name }: { name: string }) => (
  <Notice tone="warn">{name} is stopped, and this starts it.</Notice>
);
