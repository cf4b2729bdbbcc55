# For Debian's ESLint 6.
extends: eslint:recommended
parserOptions:
  ecmaVersion: 2022
  sourceType: module
env:
  browser: true
  node: true
  es6: true
globals:
  AggregateError: readonly
  BigInt: readonly
  globalThis: readonly
rules:
  eqeqeq: [error, smart]
  no-constant-condition: [error, { checkLoops: false }]
  no-control-regex: "off" # code that escapes control characters must name them
  no-dupe-class-members: "off" # this version takes all private methods for one
  prefer-const: error
  require-atomic-updates: "off" # later versions do not recommend it, because of its false reports
