package input

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/humanize"
)

// ErrorLinePrefix begins the line with which an export that has failed ends.
const ErrorLinePrefix = `{"error":"export failed: `

// maxFieldText limits the JSON of a key or of metadata, in bytes. It fits the longest key even if every
// byte is escaped. The nodes check the exact limits.
const maxFieldText = 8 * api.MaxKey

// The fields of the export format.
var (
	versionFields = []string{"value", "base64", "content_type", "modified", "expires", "version"}
	singleFields  = append([]string{"key", "ttl"}, versionFields...)
	siblingFields = []string{"key", "values", "bucket", "context", "receipt"} // the last three are in the response to a read
)

// parseExported parses a JSON object in the format of an export.
func (r *Reader) parseExported(object []byte) (Record, error) {
	known := singleFields
	if fieldOf(object, "values") != nil {
		known = siblingFields
	}
	found, err := r.knownFields(object, known)
	switch {
	case err != nil && exportedItem(object) != nil:
		return Record{}, errNeedsTable
	case err != nil && fieldOf(object, "Keys") != nil && fieldOf(object, "Metadata") != nil:
		return Record{}, errors.New("this is an incremental export of DynamoDB, which has only changes: make a full export")
	case err != nil && (fieldOf(object, "dataFileS3Key") != nil || fieldOf(object, "exportArn") != nil):
		return Record{}, errors.New(`this is a manifest of DynamoDB's export: import the files in the directory "data" beside it`)
	case found["key"] == nil && fieldOf(object, "key") == nil:
		return Record{}, fmt.Errorf(`no "key": use %s if each whole line is a value`, r.options.Terms.KeyField)
	case err != nil:
		return Record{}, err
	}
	var key api.Key
	if err := key.UnmarshalJSON(found["key"]); err != nil {
		return Record{}, err
	}
	if key == "" {
		return Record{}, errors.New(`"key" is empty`)
	}

	rec := Record{Key: string(key)}
	if siblings := found["values"]; siblings != nil {
		rec.Values, err = r.parseSiblings(siblings)
	} else {
		err = r.parseSingle(object, found, &rec)
	}
	if err != nil {
		return Record{}, err
	}
	size := 0
	for _, value := range rec.Values {
		size += len(value.Data)
	}
	if size > api.MaxMergedBytes {
		return Record{}, fmt.Errorf("the values have %d bytes, but a key can hold at most %s", size, humanize.Bytes(api.MaxMergedBytes))
	}
	return rec, nil
}

// knownFields returns the fields of an object, and fails on any that would be lost. It also refuses an
// absurdly long key or metadata: decoding it, sending it and quoting it in errors would each take
// several times its size.
func (r *Reader) knownFields(object []byte, known []string) (map[string][]byte, error) {
	found := map[string][]byte{}
	for name, raw := range api.ObjectFields(object) {
		holdsData := name == "value" || name == "base64" || name == "values"
		switch {
		case name == "partial":
			return nil, errors.New(`the field "partial" marks a value with only some of its fields, which would erase the others: export again without selecting fields`)
		case !slices.Contains(known, name):
			return nil, fmt.Errorf("unknown field %.100q (known here: %s): remove it, or use %s to store each whole line as a value", name, strings.Join(known, ", "), r.options.Terms.KeyField)
		case found[name] != nil:
			return nil, fmt.Errorf("field %q is given twice", name)
		case len(raw) > maxFieldText && !holdsData:
			return nil, longFieldError(name, raw)
		}
		found[name] = bytes.TrimSpace(raw)
	}
	return found, nil
}

func longFieldError(name string, raw []byte) error {
	return fmt.Errorf("field %q has %d bytes: a key may have at most %d, and metadata less", name, len(raw), api.MaxKey)
}

// parseSingle sets the value of a record whose line has it next to the key, and decides when it expires.
func (r *Reader) parseSingle(object []byte, found map[string][]byte, rec *Record) error {
	value, err := parseVersion(object, found)
	if err != nil {
		return err
	}
	rec.Values = []api.Value{value}

	ttl := found["ttl"]
	if isAbsent(ttl) {
		// An export always has the content type, and omits "expires" only for a value that never expires.
		isSaved := found["content_type"] != nil || found["expires"] != nil || found["version"] != nil
		rec.IsNew = !isSaved && r.options.Bucket.TTL != "" && r.options.Bucket.TTL != api.DefaultBucket.TTL
		return nil
	}
	if !value.Expires.IsZero() || value.Revision() != 0 {
		return errors.New(`"ttl" is for a new value, which has neither "expires" nor "version": remove one of them`)
	}
	if json.Unmarshal(ttl, &rec.TTL) != nil {
		return fmt.Errorf(`"ttl" is %.40s: write it as a string with a unit, such as "3600s"`, ttl)
	}
	if _, err := api.ParseDuration(rec.TTL); err != nil {
		return fmt.Errorf(`"ttl": %w`, err)
	}
	rec.IsNew = true
	return nil
}

func (r *Reader) parseSiblings(list []byte) (values []api.Value, err error) {
	if list[0] != '[' {
		return nil, fmt.Errorf(`"values" is not an array: use %s to store each whole line as a value`, r.options.Terms.KeyField)
	}
	for object := range api.ArrayElements(list) {
		if len(values) == api.MaxMergedVersions {
			return nil, fmt.Errorf("a key has at most %d versions: merge them", api.MaxMergedVersions)
		}
		found, err := r.knownFields(object, versionFields)
		if err != nil {
			return nil, err
		}
		value, err := parseVersion(object, found)
		if err != nil {
			return nil, err
		}
		values = append(values, value)
	}
	if len(values) == 0 {
		return nil, errors.New(`"values" is empty`)
	}
	return values, nil
}

// parseVersion decodes the version in an object that has these fields.
func parseVersion(object []byte, found map[string][]byte) (value api.Value, err error) {
	for _, name := range versionFields[1:] {
		if raw := found[name]; !isAbsent(raw) && raw[0] != '"' && name != "expires" {
			return value, fmt.Errorf("%q is %.40s, but must be a string", name, raw)
		}
	}
	var expires time.Time
	if raw := found["expires"]; raw != nil && expires.UnmarshalJSON(raw) != nil {
		expires, err = parseExpiry(raw)
		if err != nil {
			return value, err
		}
		object = withoutField(object, "expires")
	}
	if err := value.UnmarshalJSON(object); err != nil {
		return value, err
	}
	value.Expires = expires
	if value.ContentType == "" && api.CheckJSON(value.Data) == nil {
		value.ContentType = "application/json"
	}
	return value, nil
}

func isAbsent(raw []byte) bool { return raw == nil || string(raw) == "null" }

// parseExpiry parses the variants of RFC 3339 that databases and programming languages write.
func parseExpiry(raw []byte) (time.Time, error) {
	text := strings.ToUpper(strings.Trim(string(raw), `" `))
	for _, separator := range []string{"T", " "} {
		for _, zone := range []string{"Z07:00", "Z0700", "Z07", " Z07:00", " Z0700", " UTC", " GMT", " -0700 MST"} {
			if expires, err := time.Parse(time.DateOnly+separator+time.TimeOnly+zone, text); err == nil {
				return expires, nil
			}
		}
	}
	return time.Time{}, fmt.Errorf(`"expires" is %.40s: write a date, a time and a time zone, as in "2036-01-01T00:00:00Z"`, raw)
}

func withoutField(object []byte, omitted string) []byte {
	kept := []byte("{")
	for name, raw := range api.ObjectFields(object) {
		if name != omitted {
			kept = fmt.Appendf(kept, "%q:%s,", name, raw)
		}
	}
	return append(bytes.TrimSuffix(kept, []byte(",")), '}')
}
