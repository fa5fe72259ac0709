import { createRequire } from "node:module";

// .ci/install puts the packages in .tools/node, where a plain import would not find them.
const loadTool = createRequire(new URL("../../.tools/node/", import.meta.url));
const js = loadTool("@eslint/js");
const globals = loadTool("globals");

const pages = ["**/page/**"];

export default [
  js.configs.recommended,
  {
    linterOptions: { reportUnusedDisableDirectives: "error" },
    // The function selects Node scripts that have no extension, which ESLint skips by default.
    files: ["**/*.{js,mjs,cjs}", (/** @type {string} */ path) => !/\.[^/]*$/.test(path)],
    rules: { eqeqeq: ["error", "smart"], "no-var": "error", "prefer-const": "error" },
  },
  { ignores: pages, languageOptions: { globals: globals.nodeBuiltin } },
  { files: pages, languageOptions: { globals: globals.browser } },
  // The console tests run in Node and pass functions to the browser.
  { files: ["testing/console/**"], languageOptions: { globals: globals.browser } },
  {
    files: ["**/*.cjs", "testing/interop/node/**/*.js"],
    languageOptions: { sourceType: "commonjs", globals: globals.node },
  },
];
