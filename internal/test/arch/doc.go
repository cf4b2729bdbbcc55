// Package arch tests the source tree: which package imports which (see docs/design/README.md), that
// documents name things that exist, and the form of files. It has only tests.
package arch
