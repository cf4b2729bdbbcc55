// Package shell contains what all commands of the rondo CLI share: the Session with its streams and
// global flags, connections to nodes, output formatting, and exit codes.
//
// Commands follow these conventions:
//
//   - Results go to standard output. Progress, warnings and errors go to standard error.
//   - With -o json, a response of a node is printed exactly as the node sent it.
//   - All output goes through Session.Print, Session.Logf or LiveText, which keep control characters
//     from a terminal. A suggested command is built with Command.
//   - Only a terminal gets shortened results. A command whose result lacks something fails.
//   - A command returns its error and does not print it. Session.Run prints it, adds a suggestion
//     for what to do next, and maps it to an exit code.
//   - Credentials are sent to an address that the cluster advertises only if the node there proves
//     that it belongs to the cluster (see Session.ClientConfig).
//
// The files:
//
//	session.go            Session, its streams, and confirmation prompts
//	run.go                runs a command line, and reports usage errors
//	empty_values.go       rejects empty flags and arguments
//	connect.go            creates clients for the nodes of --node
//	credentials.go        passwords, the cluster secret, and CA certificates
//	nodes.go              queries several nodes in parallel (--all)
//	buckets.go            tells an empty bucket from a misspelled one
//	flags.go, duration.go flags that several commands share
//	exit.go, advice.go    exit codes, and the "next:" line after an error
//	output.go, table.go   the flag --output, text layout, and tables
//	escape.go             makes text harmless for a terminal
//	live_text.go          progress lines that are redrawn in place
//	watch.go              polling, for --watch and --wait
//	files.go              atomic file replacement
//	service_variables.go  recognizes variables that Kubernetes and Docker inject
package shell
