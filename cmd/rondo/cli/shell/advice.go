package shell

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/secret"
)

// adviceByCode is the default suggestion for each error code. specificAdvice takes precedence.
var adviceByCode = map[api.Code]string{
	client.CodeUnreachable:      "check that a node is running there, and give its --http address with --node or RONDO_NODE; to start a local cluster, run \"rondo dev\"",
	client.CodeNoAnswer:         "try again with a longer --timeout or another --node; it must be the --http address of a node",
	client.CodeNotSent:          "try again with a longer --timeout",
	api.CodeTooManySiblings:     "get the key with --context-file, merge its siblings, and put the result with the same --context-file",
	api.CodeTooLarge:            "store a smaller value, or raise --max-value on the nodes",
	api.CodePreconditionFailed:  "the key is not in the required state: read it before you retry",
	api.CodeOutOfBounds:         "use a smaller amount, or try again when the number has changed",
	api.CodeOutcomeExpired:      "read the key to see whether the change was applied",
	api.CodeDeadlinePassed:      "check the clocks of this machine and of the nodes",
	api.CodeIdempotencyKeyAhead: "check the clocks of this machine and of the nodes",
	api.CodeReadOnly:            "rondo read-only off makes the cluster accept writes again",
	api.CodeWritesPaused:        "try again in a moment",
	api.CodeNodeNotFound:        "rondo status lists the nodes; a node that was just started appears within seconds",
	api.CodeUserNotFound:        "rondo user lists the users",
	api.CodeIndexBuilding:       "try again later; rondo status shows the progress of the index build",
	api.CodeNodeUnreachable:     "rondo status shows which nodes are down",
	api.CodeRingUnavailable:     "rondo status shows which members are down; try again when a majority of them is up",
	api.CodeQuorumUnavailable:   "rondo status shows which nodes are down",
	api.CodeQuorumTimeout:       "try again with a longer --timeout; rondo status shows which nodes are slow or down",
	api.CodeInsufficientStorage: "rondo status --all shows which disks are full, and how to free space",
	api.CodeOverloaded:          "try again in a moment, with fewer concurrent requests",
	api.CodeContention:          "try again, with fewer concurrent requests for the key; rondo explain shows its lock",
	api.CodeNotReady:            "wait until \"rondo health --ready\" succeeds, or use another node with --node",
	api.CodeInternal:            "check the node's log",
	"unauthenticated":           "authenticate with --user NAME, or as admin with --secret-file FILE",

	// A response without a code did not come from Rondo.
	"": "is that a Rondo node? check --node",
}

// usageText returns a one-line summary of how to call a command.
func usageText(cmd *cobra.Command) string {
	if !cmd.HasParent() {
		return "rondo --help"
	}
	line := strings.Replace(cmd.UseLine(), " [flags]", "", 1)
	return "usage: " + line + "; see " + cmd.CommandPath() + " --help"
}

// adviceForError returns what the user can do about an error, or "" if there is nothing to add.
func adviceForError(cmd *cobra.Command, err error) string {
	var exit exitError
	if errors.As(err, &exit) && exit.showUsage {
		return usageText(cmd)
	}
	if exit.next != "" {
		return exit.next
	}
	var problem *client.Error
	if !errors.As(err, &problem) {
		return ""
	}

	if advice := specificAdvice(cmd, problem); advice != "" {
		return advice
	}
	if isSelfExplanatory(cmd, problem) {
		return ""
	}
	if advice := connectionAdvice(err, problem); advice != "" {
		return advice
	}
	lacksQuorum := problem.Code == api.CodeQuorumUnavailable || problem.Code == api.CodeQuorumTimeout
	if lacksQuorum && hasRequestConsistencyFlag(cmd) {
		return adviceByCode[problem.Code] + "; unless the bucket is linearizable, a weaker --consistency (local or one) needs fewer replicas"
	}
	return adviceByCode[problem.Code]
}

// specificAdvice returns a suggestion that depends on the command or its flags, or "".
func specificAdvice(cmd *cobra.Command, problem *client.Error) string {
	contextFile := ""
	if flag := cmd.Flags().Lookup("context-file"); flag != nil {
		contextFile = flag.Value.String()
	}
	outcomeUnknown := problem.Outcome == api.Unknown

	switch name := cmd.Name(); {
	case outcomeUnknown && name == "patch":
		return "the patch may have been applied: read the key before you retry, or $add may count twice; in a linearizable bucket, --once makes retries safe"
	case outcomeUnknown && name == "txn":
		return "the transaction may have committed, or may still commit: run it again only if its conditions keep it from being applied twice"
	case problem.Code == api.CodeTooLarge && strings.Contains(problem.Detail, " in the index "):
		return "use smaller arrays and sets, or drop that index; its limit cannot be raised"
	case problem.Code == api.CodeTooLarge && name == "txn":
		return "use fewer keys or smaller values in one transaction"
	case outcomeUnknown && name == "delete" && cmd.Flags().Changed("erase"):
		return "repeat the command, even if the key seems to be gone; that also erases what was written to it in between"
	case outcomeUnknown && (name == "put" || name == "delete"):
		return "the write may have been applied: read the key before you write it again, or send the same bytes again"
	}

	switch problem.Code {
	case api.CodeInvalidArgument:
		if contextFile != "" {
			return "if the context is the problem, remove " + contextFile + " and get the key again; otherwise see " + cmd.CommandPath() + " --help"
		}
		if strings.Contains(problem.Detail, "https://") {
			return "use an https://… address, and add --secret-file FILE, or --ca FILE and --user NAME"
		}
		return cmd.CommandPath() + " --help"
	case api.CodeQuorumTimeout:
		if contextFile != "" {
			return "if no replica has the versions in " + contextFile + " any more, get the key without that file"
		}
	case api.CodeKeyNotFound:
		if cmd.Flags().Changed("at") {
			return "rondo history shows when the key had a value"
		}
		if problem.Reason == "deleted" {
			return "use rondo put to write it again"
		}
		bucket, _, _ := strings.Cut(cmd.Flags().Arg(0), "/")
		return Command("rondo list", "", bucket) + " shows the keys that exist"
	case "unauthenticated":
		if strings.HasPrefix(problem.Detail, "incorrect user name or password") {
			return "check the password or the secret, and that the user exists in this cluster; an admin can reset a password with rondo user password"
		}
	case "permission_denied":
		if strings.HasPrefix(problem.Detail, "user ") {
			return "an admin can grant access with rondo user set, which replaces all of the user's grants"
		}
	case api.CodeRingUnavailable:
		if outcomeUnknown && cmd.Parent().Name() == "user" {
			return "rondo user shows whether the change was applied; rondo user password generates a new password"
		}
		if outcomeUnknown {
			return "rondo ring status shows whether the change was applied"
		}
	}
	return ""
}

// isSelfExplanatory reports whether the node's message already says all there is to say.
func isSelfExplanatory(cmd *cobra.Command, problem *client.Error) bool {
	switch {
	case problem.Code == api.CodeConflict: // its causes have nothing in common
		return true
	case problem.Plan != nil, cmd.Name() == "cancel":
		return true
	case cmd.Name() == "health" && problem.Code != client.CodeUnreachable:
		return true
	}
	return strings.Contains(problem.Detail, "rondo ") // it suggests a command itself
}

// connectionAdvice returns a suggestion for errors of TLS, DNS and proxies, or "".
func connectionAdvice(err error, problem *client.Error) string {
	var wrongHost x509.HostnameError
	fromProxy := problem.Code == ""
	switch {
	case errors.Is(err, http.ErrSchemeMismatch):
		return "use an http://… address for this node"
	case errors.As(err, &wrongHost) && secret.IsPeerCertificate(wrongHost.Certificate):
		return "give the node's --http address with --node or RONDO_NODE; its port is 7070 by default"
	case errors.As(err, &wrongHost) && wrongHost.Host == secret.ServerName:
		return "for a proxy that terminates TLS, give --ca FILE with the CA of the proxy's certificate instead of the cluster's"
	case errors.As(err, new(x509.HostnameError)):
		return "connect with a name or address that the node's certificate lists"
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return "check that --ca FILE or --secret-file FILE is given, and that the file belongs to this node's cluster"
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return "check the node's certificate, and the clocks of both machines"
	case problem.Code == client.CodeUnreachable && errors.As(err, new(*net.DNSError)):
		return "give the node's address, such as localhost:7080; rondo status shows the addresses of all nodes"
	case fromProxy && problem.Status == http.StatusRequestEntityTooLarge:
		return "a proxy rejects values of this size: raise its limit (client_max_body_size in nginx)"
	case fromProxy && problem.Status > http.StatusNotImplemented:
		return "a proxy got no response from a node: check that the nodes are running, or connect to one directly with --node"
	}
	return ""
}

// hasRequestConsistencyFlag reports whether cmd has a flag --consistency that applies to its own
// requests. That of "rondo buckets set" changes a bucket setting instead.
func hasRequestConsistencyFlag(cmd *cobra.Command) bool {
	changesSettings := cmd.HasParent() && cmd.Parent().Name() == "buckets"
	return cmd.Flags().Lookup("consistency") != nil && !changesSettings
}
