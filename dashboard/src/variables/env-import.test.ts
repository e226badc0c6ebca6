import { expect, test, vi } from "vitest";
import { importCommand, readUpload } from "./env-import";

vi.mock("../token", () => ({ authorizationHeader: () => "" }));
vi.mock("../stacks/history", () => ({ LOCAL_AUTHOR: "dashboard" }));
vi.mock("./requests", () => ({ variablesPath: () => "/variables" }));

const pasted = { text: "KEY=secret", file: null, standsInFor: " .env ", isRaw: false };

test("the command names the file, and never its values", () => {
  expect(importCommand("shop", pasted)).toBe("shoal env import -p shop --as .env - < FILE");
  expect(importCommand("shop", { ...pasted, file: new File([], "-$a") })).toMatch(/ '\.\/-\$a'$/);
});

test("a file is sent byte for byte", async () => {
  const upload = await readUpload({ ...pasted, file: new File([new Uint8Array([0xff, 0xfe, 0xe9, 0])], ".env") });
  expect(atob(upload.Content)).toBe("\xff\xfe\xe9\0");
});
