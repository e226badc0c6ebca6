import { defineConfig } from "vite";

export default defineConfig({
  base: "./", // lets the dashboard be served under any path prefix
  build: {
    target: "es2022",
    assetsInlineLimit: 0, // the server's Content-Security-Policy forbids data: URLs
    license: { fileName: "THIRD_PARTY_NOTICES.md" }, // the bundled libraries require their notices in every copy
    modulePreload: { polyfill: false },
    reportCompressedSize: false,
  },
});
