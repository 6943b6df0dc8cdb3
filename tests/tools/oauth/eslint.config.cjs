// The packages are in target/tools/oauth/node_modules, which NODE_PATH must name.
const js = require('@eslint/js');

const globals = ['Buffer', 'console', 'process'];

module.exports = [
  js.configs.recommended,
  { languageOptions: { globals: Object.fromEntries(globals.map((name) => [name, 'readonly'])) } },
];
