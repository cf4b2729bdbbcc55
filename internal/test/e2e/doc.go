// Package e2e runs real rondo processes on loopback and breaks them: kill -9, SIGSTOP, restarts. It
// has only tests. The long ones run if RONDO_E2E is set ("make e2e", CI), and otherwise say that
// they are skipped.
package e2e
