package cli

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/internal/textfile"
)

// keyFlags holds the flags that get, put, patch and delete share.
type keyFlags struct {
	isWrite bool // whether the command modifies the key

	options     *client.Options // consistency levels and write conditions
	ttl         string          // --ttl, not parsed yet
	contextFile string          // --context-file
	ignoreSaved bool            // ignore the saved context, but still save the new one
	receipt     bool            // --receipt
	base64      bool            // --key-base64
}

const keyBase64Help = "KEY is base64-encoded, for binary keys"

// addFlags adds the flags that apply to both reads and writes.
func (f *keyFlags) addFlags(cmd *cobra.Command, requests shell.RequestKinds) {
	flags := cmd.Flags()
	flags.SortFlags = false
	f.isWrite = requests == shell.Writes

	flags.StringVar(&f.contextFile, "context-file", "", "`FILE` with the key's causal context, which is sent with the request and updated from the response")
	flags.BoolVar(&f.receipt, "receipt", false, "print the result and latency of each replica to standard error")
	flags.BoolVar(&f.base64, "key-base64", false, keyBase64Help)
	f.options = shell.AddConsistencyFlags(flags, requests)
}

// addWriteFlags adds the flags of put, patch and delete.
func (f *keyFlags) addWriteFlags(s *shell.Session, cmd *cobra.Command) {
	f.addFlags(cmd, shell.Writes)
	flags := cmd.Flags()
	flags.BoolVar(&f.options.IfAbsent, "if-absent", false, "write only if the key does not exist (linearizable buckets only)")
	flags.StringVar(&f.options.IfMatch, "if-match", "", "write only if the key still has this `REVISION`, as printed by -o raw, or any value for \"exists\" (linearizable buckets; \"exists\" also for a patch in a merge bucket)")
	flags.BoolVar(&f.options.Once, "once", false, "retry with an idempotency key, so that the write is applied exactly once (linearizable buckets only)")
	s.AddOutputFlag(flags, "table (a summary)", "json (the node's response)", "raw (the new context)")
}

// setBucketKeyAction sets the action of a command whose arguments start with BUCKET KEY. It also
// accepts them as BUCKET/KEY, the form used in URLs and output. That is unambiguous, because bucket
// names contain no slash. cmd.Args must already be set.
func setBucketKeyAction(cmd *cobra.Command, action shell.Action) {
	splitBucket := func(args []string) []string {
		if len(args) == 0 {
			return args
		}
		bucket, key, found := strings.Cut(args[0], "/")
		if !found {
			return args
		}
		return append([]string{bucket, key}, args[1:]...)
	}
	validateArgs := cmd.Args
	cmd.Args = func(cmd *cobra.Command, args []string) error { return validateArgs(cmd, splitBucket(args)) }
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return action(cmd, splitBucket(args)) }
}

// decodeKey returns the key for a command-line argument, which is base64 with --key-base64.
func (f *keyFlags) decodeKey(arg string) (string, error) {
	if !f.base64 {
		return arg, nil
	}
	key, err := api.DecodeBase64(arg)
	if err != nil {
		return "", shell.UsageError(fmt.Errorf("--key-base64: %w", err))
	}
	return string(key), nil
}

// parseRequest returns the decoded key and the request options. It leaves options.Context empty;
// see loadContext.
func (f *keyFlags) parseRequest(keyArg string) (key string, options client.Options, err error) {
	key, err = f.decodeKey(keyArg)
	if err != nil {
		return "", options, err
	}
	options = *f.options
	options.FullReceipt = f.receipt

	if f.ttl != "" {
		ttl, err := api.ParseDuration(f.ttl)
		if err != nil {
			return "", options, shell.UsageError(fmt.Errorf("--ttl: %w", err))
		}
		if ttl < 0 {
			return "", options, shell.UsageError(errors.New("--ttl: must not be negative; 0 means no expiry"))
		}
		options.TTL = cmp.Or(ttl, client.NoExpiry)
	}
	return key, options, nil
}

// saveContext writes a causal context to the context file, if --context-file was given.
func (f *keyFlags) saveContext(token string) error {
	if f.contextFile == "" || token == "" {
		return nil
	}
	return shell.WriteFileAtomically(f.contextFile, func(w io.Writer) error {
		_, err := io.WriteString(w, token+"\n")
		return err
	})
}

// loadContext returns the causal context in the context file, or "" if there is no such file yet.
// For a write, that is an error.
//
// In the pipeline "rondo get … | rondo put …", get saves the context before it prints the value. So
// call this after reading the value from standard input.
func (f *keyFlags) loadContext() (string, error) {
	const maxContextLen = 4096
	if f.contextFile == "" {
		return "", nil
	}
	content, err := textfile.ReadFile(f.contextFile)
	if errors.Is(err, os.ErrNotExist) {
		// Fail before the request if the new context could not be saved afterwards.
		_, err = os.Stat(filepath.Dir(f.contextFile))
	}
	if err != nil {
		return "", shell.UsageError(fmt.Errorf("read context file: %w", err))
	}

	token := strings.TrimSpace(string(content))
	if len(token) > maxContextLen || strings.ContainsAny(token, " \t\r\n") {
		return "", shell.UsageError(fmt.Errorf("%s is not a context file: it must contain a single token", f.contextFile))
	}
	// After a failed read, or with a misspelled file name, a blind write would replace unseen versions.
	if token == "" && f.isWrite && !f.ignoreSaved {
		err := fmt.Errorf("%s is empty or missing: did the command that should have filled it fail?", f.contextFile)
		return "", shell.ErrorWithExitCode(shell.ExitUsage, err, "get the key with the same --context-file, or omit the flag to overwrite all versions")
	}
	return token, nil
}

// keyCommand returns a suggested command line for the key of object, with --key-base64 if the key cannot
// be typed or looks like a flag.
func keyCommand(name, flags string, object *api.Object, moreArgs ...string) string {
	key := string(object.Key)
	if shell.Quote(key) != key || strings.HasPrefix(key, "-") {
		name += " --key-base64"
		key = base64.StdEncoding.EncodeToString([]byte(key))
	}
	return shell.Command(name, flags, append([]string{object.Bucket, key}, moreArgs...)...)
}
