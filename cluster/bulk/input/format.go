package input

import (
	"fmt"
	"path"
	"strings"
)

// Format is the syntax of an input. The zero value means JSONLines.
type Format string

// The formats.
const (
	JSONLines Format = "jsonl"
	JSON      Format = "json" // an array, or any sequence of JSON values
	CSV       Format = "csv"
	TSV       Format = "tsv"
	DynamoDB  Format = "dynamodb" // a data file of DynamoDB's export to S3
)

func (f Format) hasColumns() bool { return f == CSV || f == TSV }

// ParseFormat returns the format that a user has named.
func ParseFormat(name string) (Format, error) {
	switch format := Format(strings.ToLower(name)); format {
	case JSONLines, JSON, CSV, TSV, DynamoDB:
		return format, nil
	case "ndjson":
		return JSONLines, nil
	}
	return "", fmt.Errorf("unknown format %q: use jsonl, json, csv, tsv or dynamodb", name)
}

// ChooseFormat returns the format that the name of a file implies, or else its content type. Either may
// be empty. The name comes first, because browsers guess the type from it, and often wrongly.
func ChooseFormat(fileName, contentType string) Format {
	name := strings.ToLower(fileName)
	for _, compression := range []string{".gz", ".gzip", ".zst", ".zstd"} {
		name = strings.TrimSuffix(name, compression)
	}
	media, _, _ := strings.Cut(strings.ToLower(contentType), ";")
	for _, hint := range []string{path.Ext(name), strings.TrimSpace(media)} {
		switch hint {
		case ".jsonl", ".ndjson":
			return JSONLines
		case ".json", "application/json":
			return JSON
		case ".csv", "text/csv", "application/csv":
			return CSV
		case ".tsv", ".tab", "text/tab-separated-values", "text/tsv":
			return TSV
		}
	}
	return JSONLines
}
