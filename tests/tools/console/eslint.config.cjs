// The packages are in target/tools/console/node_modules, which NODE_PATH must name.
const js = require('@eslint/js');
const globals = require('globals');

const markup = ['innerHTML', 'outerHTML', 'insertAdjacentHTML', 'setHTMLUnsafe', 'createContextualFragment'];

module.exports = [
  { ignores: ['**/vendor/'] },
  js.configs.recommended,
  {
    languageOptions: { globals: globals.browser },
    rules: {
      eqeqeq: 'error',
      'prefer-const': 'error',
      'no-restricted-properties': ['error', ...markup.map((property) => ({ property, message: 'Use h() of lib/dom.js.' }))],
    },
  },
  { files: ['tests/**'], languageOptions: { globals: globals.node } },
];
