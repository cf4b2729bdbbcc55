package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/internal/textfile"
)

const putHelp = `Write a key. The value is the argument, the contents of a file (@FILE), or
standard input (-). If the argument is omitted, standard input is read and must
not be empty. The value is stored unchanged. Put a value that starts with "-"
after "--". In scripts, prefer --value, which never interprets its text.

JSON that was saved as UTF-16 or with a byte order mark needs --content-type:
application/json converts it to UTF-8, and application/octet-stream keeps it.

Without a context, the write is blind: it replaces all existing versions. With
--context-file, it replaces exactly the versions that you read with "rondo get
--context-file", and a concurrent write is kept as a sibling. If the context
file is empty or missing, nothing is written, because the command that should
have filled it probably failed.

In linearizable buckets, writes can be conditional. If the condition fails,
nothing is written and the exit code is 5.

See docs/api/consistency.md and docs/api/linearizable.md.`

const putExamples = `  rondo put carts alice '{"items":["tea"]}'
  rondo put photos cat.jpg @cat.jpg --content-type image/jpeg
  rondo get carts alice --context-file alice.ctx | jq '.items += ["milk"]' |
    rondo put carts alice --context-file alice.ctx
  rondo put sensors outside -- -5
  rondo put notes today --value "$text"
  rondo put carts alice '{}' --w all --dw all --receipt
  rondo put sessions 7f3a @session.json --ttl 30m
  rondo put carts alice '{}' --sloppy --receipt
  revision=$(rondo put locks report "$(hostname)" --if-absent --ttl 30s -o raw) && make report`

func newPutCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "put BUCKET KEY [VALUE|-|@FILE]",
		Short:   "Write a key",
		Long:    putHelp,
		Example: putExamples,
		Args:    cobra.RangeArgs(2, 3),

		Annotations: map[string]string{shell.LastArgumentMayBeEmpty: ""},
	}
	f := &keyFlags{}
	literal := cmd.Flags().String("value", "", "store this `TEXT` literally, even if it starts with - or @")
	f.addWriteFlags(s, cmd)
	cmd.Flags().StringVar(&f.ttl, "ttl", "", "`TTL` of the value, such as 90s or 24h, at least 1s; 0 means no expiry (default: the bucket's)")
	cmd.Flags().BoolVar(&f.ignoreSaved, "add-sibling", false, "replace no existing version: always add a sibling")
	contentType := cmd.Flags().String("content-type", "", "media `TYPE` of the value (default: the node detects JSON, text or binary)")

	getValue := func(args []string) ([]byte, error) {
		if !cmd.Flags().Changed("value") {
			if api.IsJSON(*contentType) {
				return readJSONArgument(s, args)
			}
			return readValueArgument(s, args)
		}
		if len(args) > 0 {
			return nil, shell.UsageError(errors.New("give the value either as an argument or with --value, not both"))
		}
		return []byte(*literal), nil
	}
	setBucketKeyAction(cmd, s.WithClient(func(cmd *cobra.Command, args []string, c *client.Client) error {
		bucket := args[0]
		key, options, err := f.parseRequest(args[1])
		if err != nil {
			return err
		}
		value, err := getValue(args[2:])
		if err != nil {
			return err
		}
		if *contentType == "" && isJSONInAnotherEncoding(value) {
			return shell.UsageError(errors.New("the value is JSON with a byte order mark or an encoding other than UTF-8, which no index or patch could read: save it as UTF-8 without a mark, or add --content-type application/json to convert a file that has a mark, or --content-type application/octet-stream to keep the bytes"))
		}
		options.ContentType = *contentType
		options.Context, err = f.loadContext()
		if err != nil {
			return err
		}
		if f.ignoreSaved {
			options.Context = client.NoContext
		}

		written, err := c.With(options).Put(cmd.Context(), bucket, key, value)
		if err != nil {
			return err
		}
		detectedAsText := *contentType == "" && strings.HasPrefix(written.ContentType, "text/")
		if detectedAsText && looksLikeJSON(value) {
			s.Logf("note: the value looks like JSON but is not valid, so it is stored as text. --content-type application/json rejects such values")
		}
		return printWriteResult(s, "written", bucket, key, written, f)
	}))
	return cmd
}

// looksLikeJSON reports whether value starts like a JSON object or array.
func looksLikeJSON(value []byte) bool {
	value = bytes.TrimSpace(value)
	return bytes.HasPrefix(value, []byte("{")) || bytes.HasPrefix(value, []byte("["))
}

// isJSONInAnotherEncoding reports whether value would be a JSON object or array, had it been saved as
// plain UTF-8.
func isJSONInAnotherEncoding(value []byte) bool {
	if !textfile.HasMark(value) && utf8.Valid(value) {
		return false
	}
	text := textfile.Decode(value)
	return looksLikeJSON(text) && json.Valid(text) // which accepts any bytes in a string
}

// readJSONArgument is readValueArgument for JSON, which it converts to UTF-8 without a byte order mark.
func readJSONArgument(s *shell.Session, args []string) ([]byte, error) {
	content, err := readValueArgument(s, args)
	if err != nil {
		return nil, err
	}
	text, err := textfile.Text(content)
	if err != nil {
		return nil, shell.UsageError(err)
	}
	return text, nil
}

// readValueArgument returns the value for the optional last argument of put and patch: the contents
// of a file for "@file", standard input for "-" or no argument, and otherwise the argument itself.
func readValueArgument(s *shell.Session, args []string) ([]byte, error) {
	var source io.Reader
	switch {
	case len(args) == 0 || args[0] == "-":
		source = s.StdinWithPrompt("the value")
	case strings.HasPrefix(args[0], "@"):
		file, err := os.Open(args[0][1:])
		if err != nil {
			return nil, shell.UsageError(fmt.Errorf("read value: %w", err))
		}
		defer file.Close()
		source = file
	default:
		return []byte(args[0]), nil
	}

	const maxSize = 64 << 20 // more than any node accepts
	value, err := io.ReadAll(io.LimitReader(source, maxSize+1))
	if err != nil {
		return nil, fmt.Errorf("read value: %w", err)
	}
	// Most likely a script forgot the value, or the previous command in the pipeline failed.
	if len(value) == 0 && len(args) == 0 {
		return nil, shell.UsageError(errors.New("no value was given, and standard input is empty: to store an empty value, use ''"))
	}
	if len(value) > maxSize {
		return nil, shell.UsageError(fmt.Errorf("the value is larger than %s", shell.Bytes(maxSize)))
	}
	return value, nil
}
