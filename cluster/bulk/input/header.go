package input

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/internal/jsontext"
	"github.com/rondodb/rondo/storage/fields"
)

// cellType says which JSON a cell becomes.
type cellType int

const (
	stringCell cellType = iota
	numberCell
	jsonCell
)

type column struct {
	name string // "" if the header has none; the cells must then be empty
	kind cellType
}

// header turns the cells of a row into a JSON object.
type header struct {
	columns   []column
	names     []string        // as in the file, without the spaces around them
	folded    map[string]bool // the names after foldName
	namesSize int             // of the JSON of an object, without its cells
	delimiter rune
	terms     Terms
}

// newHeader applies the options to the names of the columns, and tells keys how the key's are spelled.
func newHeader(names []string, delimiter rune, options Options, keys *keyFinder) (*header, error) {
	h := &header{names: names, folded: map[string]bool{}, delimiter: delimiter, terms: options.Terms}
	seen := map[string]bool{}
	for _, name := range names {
		if seen[name] && name != "" {
			return nil, fmt.Errorf("the header has two columns %.100q: rename one", name)
		}
		seen[name] = true
		h.folded[foldName(name)] = true
		h.columns = append(h.columns, column{name: name})
		h.namesSize += len(name) + len(`{"":""}`)
	}
	if err := h.setType(options.NumberFields, numberCell, options.Terms.NumberField); err != nil {
		return nil, err
	}
	if err := h.setType(options.JSONFields, jsonCell, options.Terms.JSONField); err != nil {
		return nil, err
	}

	for i, field := range options.KeyFields {
		path := keyColumnPath(names, field, options)
		found, err := h.find(path[0], options.Terms.KeyField)
		if err != nil {
			return nil, err
		}
		if keys.table != nil {
			found.name = field // the schema's spelling
		}
		path[0] = found.name
		keys.fields[i] = keyField{name: strings.Join(path, "."), path: path}
	}
	return h, nil
}

func (h *header) setType(names []string, kind cellType, option string) error {
	for _, name := range names {
		found, err := h.find(name, option)
		if err != nil {
			return err
		}
		if found.kind != stringCell && found.kind != kind {
			return fmt.Errorf("%s and %s both name the column %q: use one", h.terms.NumberField, h.terms.JSONField, name)
		}
		found.kind = kind
	}
	return nil
}

// find returns the column that an option names.
func (h *header) find(name, option string) (*column, error) {
	matches := matchingColumns(h.names, name)
	switch len(matches) {
	case 0:
		return nil, fmt.Errorf("%s names the column %q, but the header has only %.300q", option, name, strings.Join(h.names, ", "))
	case 1:
		return &h.columns[matches[0]], nil
	}
	return nil, fmt.Errorf("%s names the column %q, which could be %.100q or %.100q: spell it exactly", option, name, h.names[matches[0]], h.names[matches[1]])
}

// matchingColumns returns the position of a name or, failing that, those of its other spellings.
func matchingColumns(names []string, name string) (positions []int) {
	if i := slices.Index(names, name); i >= 0 {
		return []int{i}
	}
	wanted := foldName(name)
	for i, candidate := range names {
		if wanted != "" && foldName(candidate) == wanted {
			positions = append(positions, i)
		}
	}
	return positions
}

// foldName makes "Customer ID" and "customer_id" equal.
func foldName(name string) string {
	return strings.Map(func(c rune) rune {
		if unicode.IsSpace(c) || c == '_' {
			return -1
		}
		return unicode.ToLower(c)
	}, name)
}

// trimName also removes the byte order mark that is left where files were concatenated.
func trimName(cell string) string { return strings.TrimSpace(strings.TrimPrefix(cell, "\ufeff")) }

func trimNames(cells []string) []string {
	names := make([]string, len(cells))
	for i, cell := range cells {
		names[i] = trimName(cell)
	}
	return names
}

// keyColumnPath returns the column of a key field, followed by the path within it if it holds JSON.
func keyColumnPath(names []string, field string, options Options) []string {
	path := fields.SplitPath(field)
	leadsIntoColumn := len(path) == 1 || matchingColumns(options.JSONFields, path[0]) != nil
	if leadsIntoColumn && matchingColumns(names, field) == nil {
		return path
	}
	return []string{field}
}

func hasKeyColumns(cells []string, options Options) bool {
	names := trimNames(cells)
	return !slices.ContainsFunc(options.KeyFields, func(field string) bool {
		return matchingColumns(names, keyColumnPath(names, field, options)[0]) == nil
	})
}

// isRepeatedBy reports whether a row is the header again, as where files were concatenated.
func (h *header) isRepeatedBy(cells []string) bool {
	return slices.EqualFunc(cells, h.names, func(cell, name string) bool { return trimName(cell) == name })
}

// isRivaledBy reports whether a row is a different header, provided that it has the key's columns. That alone
// proves nothing, because "ID" can be a value.
func (h *header) isRivaledBy(cells []string, followsBlank bool) bool {
	isNoName := func(cell string) bool { return !h.folded[foldName(trimName(cell))] }
	hasSameNames := len(cells) > 1 && !slices.ContainsFunc(cells, isNoName)
	return (followsBlank || len(cells) != len(h.names) || hasSameNames) && !h.isRepeatedBy(cells)
}

// object returns the JSON for the cells of a row, which may have up to limit bytes.
func (h *header) object(cells []string, limit int) ([]byte, error) {
	if len(cells) != len(h.columns) {
		advice := "add the missing ones"
		if len(cells) == len(h.columns)+1 && cells[len(cells)-1] == "" {
			advice = "end the header with a delimiter too"
		}
		return nil, fmt.Errorf("the row has %s, but the header has %d: %s, or put quotes around those that contain %q, such as numbers with a decimal comma", humanize.Plural(len(cells), "cell"), len(h.columns), advice, h.delimiter)
	}
	if h.isRepeatedBy(cells) {
		return nil, errors.New("the row repeats the header: remove it")
	}

	size := h.namesSize
	for _, cell := range cells {
		size += len(cell)
	}
	object := append(make([]byte, 0, size), '{')
	for i, cell := range cells {
		column := h.columns[i]
		if column.name == "" && strings.TrimSpace(cell) != "" {
			return nil, fmt.Errorf("column %d has the value %.40q, but no name: add one to the header", i+1, cell)
		}
		if column.name == "" {
			continue
		}
		if len(object) > 1 {
			object = append(object, ',')
		}
		object = append(api.AppendString(object, column.name), ':')
		var err error
		object, err = h.appendCell(object, column.kind, cell)
		if err != nil {
			return nil, fmt.Errorf("column %.100q has the value %.40q, which %w", column.name, cell, err)
		}
		if len(object) >= limit {
			return nil, fmt.Errorf("as JSON, the row is longer than %s", humanize.Bytes(int64(limit)))
		}
	}
	return append(object, '}'), nil
}

func (h *header) appendCell(object []byte, kind cellType, cell string) ([]byte, error) {
	if kind == stringCell {
		return api.AppendString(object, cell), nil
	}
	cell = strings.TrimSpace(cell)
	if cell == "" {
		return append(object, "null"...), nil
	}
	if kind == numberCell {
		return h.appendNumber(object, cell)
	}
	value := []byte(cell)
	if err := api.CheckJSON(value); err != nil {
		return nil, fmt.Errorf("is not valid for %s: %w", h.terms.JSONField, err)
	}
	return append(object, compact(value)...), nil
}

var (
	looseNumber   = regexp.MustCompile(`^(?:\+|(-))?(\d*)(?:(\.\d+)|\.)?([eE][-+]?\d+)?$`)
	groupedNumber = regexp.MustCompile(`^[-+]?[1-9]\d{0,2}\.\d{3}$`)
)

// appendNumber appends a cell with all its digits. It only adds or drops what JSON's syntax requires.
func (h *header) appendNumber(object []byte, cell string) ([]byte, error) {
	// Spreadsheets write semicolons in the countries where a point separates thousands.
	if h.delimiter == ';' && groupedNumber.MatchString(cell) {
		return nil, fmt.Errorf("may have a thousands separator: remove it or, if it is a decimal point, name the column with %s", h.terms.JSONField)
	}
	start := len(object)
	object = append(object, cell...)
	_, rest, ok := jsontext.CutValue(object[start:])
	if ok && len(rest) == 0 && strings.IndexByte("-0123456789", cell[0]) >= 0 {
		return object, nil
	}

	parts := looseNumber.FindStringSubmatch(cell)
	if parts == nil || parts[2]+parts[3] == "" {
		return nil, errors.New("is not a plain number: write it as in 1234.5, without a decimal comma, thousands separator or unit")
	}
	sign, whole, fraction, exponent := parts[1], parts[2], parts[3], parts[4]
	if len(whole) > 1 && whole[0] == '0' {
		return nil, fmt.Errorf("would lose its leading zeros as a number: remove them, or omit %s for this column", h.terms.NumberField)
	}
	return append(object[:start], sign+cmp.Or(whole, "0")+fraction+exponent...), nil
}
