package kv

import (
	"errors"

	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/internal/jsontext"
	"github.com/rondodb/rondo/storage/fields"
)

// parseWhere parses the "where" parameter. It returns nil if there is none.
func parseWhere(params *call.Query) *fields.Filter {
	text := params.String("where")
	if text == "" {
		return nil
	}
	filter, err := fields.ParseFilter([]byte(text))
	if errors.Is(err, jsontext.ErrSyntax) {
		err = call.CheckJSON([]byte(text)) // which adds the position
	}
	if err != nil {
		params.RecordError(problem.Invalid("where: %v", err))
	}
	return filter
}

// parseFields parses the "fields" parameter. It returns nil if there is none.
func parseFields(params *call.Query) *fields.Selection {
	text := params.String("fields")
	if text == "" {
		return nil
	}
	selection, err := fields.ParseSelection(text)
	if err != nil {
		params.RecordError(problem.Invalid("fields: %v", err))
	}
	return selection
}
