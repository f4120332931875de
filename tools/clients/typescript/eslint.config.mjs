import typescript from "typescript-eslint";

export default [
  { ignores: ["dist", "build", "**/*.mjs", "src/operations.ts", "src/types.ts"] },
  ...typescript.configs.recommendedTypeChecked,
  { languageOptions: { parserOptions: { projectService: true } } },
  // The test runner awaits its tests itself.
  { rules: { "@typescript-eslint/no-floating-promises": ["error", { allowForKnownSafeCalls: ["test"] }] } },
];
