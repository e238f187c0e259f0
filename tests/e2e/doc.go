// Package e2e holds the black-box tests of Liana. They start lianad processes and use only their
// public interfaces. The test binary itself runs as lianad, so that a test can inject disk and
// network faults. README.md describes the whole-system test.
package e2e
