package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// parseBatchRequest is parseRequest for several keys. It rejects duplicate keys, and flags that
// apply only to a single key.
func (f *keyFlags) parseBatchRequest(keyArgs []string) (keys []string, options client.Options, err error) {
	isConditional := f.options.IfAbsent || f.options.IfMatch != "" || f.options.Once
	if isConditional || f.contextFile != "" || f.receipt {
		return nil, options, shell.UsageError(errors.New("--context-file, --receipt, --if-absent, --if-match and --once require a single key"))
	}
	for _, arg := range keyArgs {
		var key string
		key, options, err = f.parseRequest(arg) // the options are the same for all keys
		if err != nil {
			return nil, options, err
		}
		if slices.Contains(keys, key) {
			return nil, options, shell.UsageError(fmt.Errorf("duplicate key %s", shell.Quote(key)))
		}
		keys = append(keys, key)
	}
	return keys, options, nil
}

// getMany reads several keys and prints those that exist. Missing and failed keys are reported on
// standard error, and determine the exit code.
func getMany(ctx context.Context, s *shell.Session, c *client.Client, f *keyFlags, bucket string, keyArgs []string) error {
	if s.Output == "raw" {
		return shell.UsageError(errors.New("-o raw requires a single key: use -o json or table"))
	}
	keys, options, err := f.parseBatchRequest(keyArgs)
	if err != nil {
		return err
	}

	var found []api.Object
	exitCode := shell.ExitOK
	for object, err := range c.With(options).GetAll(ctx, bucket, keys) {
		switch {
		case err != nil:
			s.Logf("error: %s: %v", shell.Quote(string(object.Key)), err)
			exitCode = shell.ExitCode(err)
		case len(object.Values) == 0:
			s.Logf("key %s not found", shell.Quote(string(object.Key)))
			exitCode = cmp.Or(exitCode, shell.ExitNotFound) // an error takes precedence
		default:
			found = append(found, *object)
		}
	}
	if err := printObjects(s, found); err != nil {
		return err
	}

	if exitCode == shell.ExitOK {
		return nil
	}
	if exitCode == shell.ExitNotFound && len(found) == 0 {
		if message := s.UnknownBucketMessage(ctx, bucket); message != "" {
			s.Logf("%s", message)
		}
	}
	return shell.SilentExitError(exitCode)
}

// printObjects prints keys as a table or, with -o json, as one line each.
func printObjects(s *shell.Session, objects []api.Object) error {
	if !s.JSON {
		return printValues(s, objects, true)
	}
	out := s.NewBufferedPrinter()
	for i := range objects {
		out.Print(objectJSONLine(&objects[i]))
	}
	return out.Flush()
}

// objectJSONLine encodes a key with its versions as a line of JSON. It avoids encoding/json, which
// would reformat JSON values instead of embedding them unchanged.
func objectJSONLine(object *api.Object) string {
	line := []byte(`{"key":`)
	line = api.AppendKey(line, string(object.Key))
	line = append(line, `,"context":`...)
	line = api.AppendString(line, object.Context)
	line = append(line, `,"values":`...)
	line = api.AppendVersionsWith(line, object.Values, func(fields []byte, value api.Value) []byte {
		fields = api.AppendReadableVersion(fields, value)
		fields = append(fields, `,"modified":`...)
		return api.AppendString(fields, value.Modified.UTC().Format(time.RFC3339Nano))
	})
	return string(line) + "}\n"
}

// deleteMany deletes several keys in batches. A key that fails does not stop the others.
func deleteMany(ctx context.Context, s *shell.Session, c *client.Client, f *keyFlags, bucket string, keyArgs []string) error {
	keys, options, err := f.parseBatchRequest(keyArgs)
	if err != nil {
		return err
	}

	deleted := 0
	var lastKeyErr error
	for batch := range slices.Chunk(keys, api.MaxBatch) {
		operations := make([]api.Operation, len(batch))
		for i, key := range batch {
			operations[i] = api.Operation{Key: api.Key(key), Delete: true}
		}
		results, err := c.With(options).Batch(ctx, bucket, operations)
		if err != nil && deleted > 0 {
			return shell.ErrorWithExitCode(shell.ExitCode(err), fmt.Errorf("%s deleted, then: %w", shell.Plural(deleted, "key"), err), "run the same command again")
		}
		if err != nil {
			return err
		}
		for i, result := range results {
			if result.Status == http.StatusOK {
				deleted++
				continue
			}
			lastKeyErr = &client.Error{Problem: result.Problem}
			s.Logf("error: %s: %v", shell.Quote(batch[i]), lastKeyErr)
		}
	}

	if err := s.PrintText(fmt.Sprintf("%s of %s deleted\n", shell.Plural(deleted, "key"), bucket)); err != nil {
		return err
	}
	if lastKeyErr != nil {
		return shell.SilentExitError(shell.ExitCode(lastKeyErr))
	}
	return nil
}
