import { defineConfig } from "vite";

export default defineConfig({
  base: "./", // lets the dashboard be served under any path prefix
  build: {
    target: "es2022",
    assetsInlineLimit: 0, // the server's Content-Security-Policy forbids data: URLs
    modulePreload: { polyfill: false },
    reportCompressedSize: false,
  },
});
