package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const txnHelp = `Read, check and write up to 100 keys in one strictly serializable transaction.
Either all writes are applied, or none. The buckets must be linearizable.

The operations are a JSON array, as for POST /v1/txn: the argument, the contents
of a file (@FILE), or standard input. Each has a "bucket", and one of "get",
"check", "put", "patch" and "delete" with its key. A key may appear only once.

"context" is a condition: a revision in quotes, "exists" or "none". If it or a
bound ("$min", "$max") fails, nothing is written and the exit code is 5.

The command retries with an idempotency key, so the transaction is applied at
most once. A terminal shortens long values; -o json prints them in full.

For the operations and their conditions, see docs/api/transactions.md.`

const txnExamples = `  rondo buckets set stock --consistency linearizable
  rondo buckets set orders --consistency linearizable
  rondo put stock tea '{"left":2}'
  rondo txn '[{"bucket":"stock","get":"tea"},{"bucket":"orders","get":"17"}]'
  rondo txn '[{"bucket":"orders","put":"17","value":["tea"],"context":"none"},
    {"bucket":"stock","patch":"tea","value":{"left":{"$add":-1,"$min":0}}}]'
  rondo txn @transfer.json --return-value -o json`

func newTxnCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:        "txn [OPERATIONS|-|@FILE]",
		Short:      "Read and write several keys in one transaction",
		SuggestFor: []string{"transaction", "commit"},
		Long:       txnHelp,
		Example:    txnExamples,
		Args:       cobra.MaximumNArgs(1),
	}
	var options client.Options
	cmd.Flags().BoolVar(&options.ReturnValue, "return-value", false, "also print the new values of written keys")
	s.AddOutputFlag(cmd.Flags(), "table", "json")

	cmd.RunE = s.WithClient(func(cmd *cobra.Command, args []string, c *client.Client) error {
		if len(args) == 0 {
			args = []string{"-"}
		}
		text, err := readJSONArgument(s, args)
		if err != nil {
			return err
		}
		operations, err := parseTxnOperations(text)
		if err != nil {
			return shell.UsageError(err)
		}

		result, err := c.With(options).Commit(cmd.Context(), operations)
		if errors.Is(err, client.ErrResultExpired) {
			return shell.ErrorWithExitCode(shell.ExitFailure, err, "do not repeat the transaction: it has committed with revision "+result.Revision)
		}
		if err != nil {
			return err
		}
		return s.PrintResult(result, txnText(s, operations, result))
	})
	return cmd
}

func parseTxnOperations(text []byte) ([]api.TxnOperation, error) {
	if !bytes.HasPrefix(bytes.TrimSpace(text), []byte("[")) {
		return nil, errors.New(`the operations must be a JSON array, such as [{"bucket":"stock","get":"tea"}]; to read a file, use @FILE`)
	}
	var elements []json.RawMessage
	if err := json.Unmarshal(text, &elements); err != nil {
		return nil, fmt.Errorf("the operations are not valid JSON: %w", err)
	}
	operations := make([]api.TxnOperation, len(elements))
	for i, element := range elements {
		if err := operations[i].UnmarshalJSON(element); err != nil {
			return nil, fmt.Errorf("operation %d: %w", i, err)
		}
	}
	return operations, nil
}

// txnText says whether anything was written, and lists the state of each key after the transaction.
func txnText(s *shell.Session, operations []api.TxnOperation, result *api.TxnResult) string {
	table := shell.NewTable("OPERATION", "BUCKET", "KEY", "CONTEXT", "VALUE")
	for i, op := range operations {
		preview := ""
		if values := result.Results[i].Values; len(values) > 0 {
			preview = s.FormatValue(values[0])
		}
		table.AddRow(string(op.Action), op.Bucket, shell.Quote(string(op.Key)), result.Results[i].Context, preview)
	}
	if result.Revision == "" {
		return "Committed without writes.\n\n" + table.String()
	}
	return fmt.Sprintf("Committed with revision %s.\n\n%s", result.Revision, table)
}
