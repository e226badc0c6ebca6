import { useState } from "preact/hooks";
import { sendJson } from "../api";
import { Dialog } from "../ui/dialog";
import { Form } from "../ui/form";
import { RECEIVERS_PATH, TOPICS, type ReceiverRequest, isSmtpUrl, splitList } from "./receivers";

const FORMATS = [
  ["", "Detect from URL"],
  ["webhook", "JSON webhook"],
  ["slack", "Slack, Mattermost, Discord"],
  ["ntfy", "ntfy"],
] as const;

/** Renders the dialog that adds a receiver. Its address and password are never displayed again. */
export function AddReceiverDialog({ onClose }: { onClose: () => void }) {
  const [name, setName] = useState("");
  const [address, setAddress] = useState("");
  const [format, setFormat] = useState("");
  const [password, setPassword] = useState("");
  const [from, setFrom] = useState("");
  const [to, setTo] = useState("");
  const [topics, setTopics] = useState<string[]>([]);
  const [stacks, setStacks] = useState("");
  const isEmail = isSmtpUrl(address);

  const submit = async (): Promise<void> => {
    const delivery = isEmail ? { From: from.trim(), To: splitList(to), Form: "" } : { From: "", To: [], Form: format };
    const request: ReceiverRequest = {
      Name: name.trim(),
      Address: address.trim(),
      Password: password,
      Topics: topics,
      Stacks: splitList(stacks),
      ...delivery,
    };
    await sendJson("POST", RECEIVERS_PATH, request);
    onClose();
  };
  return (
    <Dialog title="Add a receiver" onClose={onClose}>
      <Form action="Add" canSubmit={Boolean(name.trim() && address.trim())} submit={submit} onCancel={onClose}>
        <label>
          Name
          <input value={name} onInput={(event) => setName(event.currentTarget.value)} />
        </label>
        <label>
          {" "}
          URL
          <input
            value={address}
            autocomplete="off"
            placeholder="https://… or smtp://USER@HOST:587"
            onInput={(event) => setAddress(event.currentTarget.value)}
          />
        </label>
        {isEmail ? (
          <>
            <label>
              From
              <input value={from} placeholder="shoal@…" onInput={(event) => setFrom(event.currentTarget.value)} />
            </label>
            <label>
              To
              <input value={to} onInput={(event) => setTo(event.currentTarget.value)} />
            </label>
          </>
        ) : (
          <label>
            Format
            <select value={format} onChange={(event) => setFormat(event.currentTarget.value)}>
              {FORMATS.map(([value, title]) => (
                <option key={value} value={value}>
                  {title}
                </option>
              ))}
            </select>
          </label>
        )}
        <label>
          Password or token (optional)
          <input
            type="password"
            autocomplete="new-password"
            value={password}
            onInput={(event) => setPassword(event.currentTarget.value)}
          />
        </label>
        <fieldset class="notifications-topics">
          <legend>Topics (all if none is selected)</legend>
          {TOPICS.map((topic) => (
            <label key={topic} class="inline">
              <input
                type="checkbox"
                checked={topics.includes(topic)}
                onChange={({ currentTarget: { checked } }) =>
                  setTopics(checked ? [...topics, topic] : topics.filter((other) => other !== topic))
                }
              />
              {topic}
            </label>
          ))}
        </fieldset>
        <label>
          Limit service alerts to these stacks
          <input value={stacks} placeholder="all" onInput={(event) => setStacks(event.currentTarget.value)} />
        </label>
      </Form>
    </Dialog>
  );
}
