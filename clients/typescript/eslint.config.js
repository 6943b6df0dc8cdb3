import js from '@eslint/js';
import typescript from 'typescript-eslint';

const globals = ['AbortController', 'Buffer', 'ReadableStream', 'Request', 'Response', 'URL', 'fetch', 'process'];

export default [
  js.configs.recommended,
  ...typescript.configs.strict,
  { languageOptions: { globals: Object.fromEntries(globals.map((name) => [name, 'readonly'])) } },
];
