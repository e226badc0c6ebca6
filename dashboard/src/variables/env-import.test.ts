import { afterEach, expect, test, vi } from "vitest";
import { importCommand, readUpload, sendUpload } from "./env-import";

vi.mock("../token", () => ({ authorizationHeader: () => "" }));
vi.mock("../stacks/history", () => ({ LOCAL_AUTHOR: "dashboard" }));
vi.mock("./requests", () => ({ variablesPath: () => "/variables" }));
afterEach(() => vi.unstubAllGlobals());

const pasted = { text: "KEY=secret", file: null, standsInFor: " .env ", isRaw: false };

test("the command names the file, and never its values", () => {
  expect(importCommand("shop", pasted)).toBe("shoal env import -p shop --as .env - < FILE");
  expect(importCommand("shop", { ...pasted, file: new File([], "-$a") })).toMatch(/ '\.\/-\$a'$/);
});

test("a file is sent byte for byte", async () => {
  const upload = await readUpload({ ...pasted, file: new File([new Uint8Array([0xff, 0xfe, 0xe9, 0])], ".env") });
  expect(atob(upload.Content)).toBe("\xff\xfe\xe9\0");
});

test("an older manager's response asks for an upgrade", async () => {
  const headers = { "Shoal-Error-Code": "unknown_endpoint" };
  vi.stubGlobal("fetch", async () => new Response('{"message": "page not found"}', { status: 404, headers }));
  await expect(sendUpload("shop", await readUpload(pasted), true)).rejects.toThrow("Upgrade the cluster");
});
