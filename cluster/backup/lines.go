package backup

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
)

// lineSet holds the lines of a range or a delta, indexed by lineKeyPrefix. Each line ends with a
// newline. In a delta, a line without values means that the key was deleted.
type lineSet map[string][]byte

// sortedBytes returns all lines, sorted bytewise, so that equal sets give equal files.
func (lines lineSet) sortedBytes() []byte {
	sorted := lines.sorted()
	if len(sorted) == 1 {
		return sorted[0] // a large key is not copied
	}
	return bytes.Join(sorted, nil)
}

func (lines lineSet) sorted() [][]byte { return slices.SortedFunc(maps.Values(lines), bytes.Compare) }

// checksum returns the checksum of sortedBytes, without copying the lines.
func (lines lineSet) checksum() string {
	hash := sha256.New()
	for _, line := range lines.sorted() {
		hash.Write(line)
	}
	return hex.EncodeToString(hash.Sum(nil))
}

// deltaTo returns the delta that turns lines into target.
func (lines lineSet) deltaTo(target lineSet) lineSet {
	delta := lineSet{}
	for key, line := range target {
		if !bytes.Equal(lines[key], line) {
			delta[key] = line
		}
	}
	for key := range lines {
		if _, exists := target[key]; !exists {
			delta[key] = deletionLine(key)
		}
	}
	return delta
}

// valuesField separates the bucket and key of a line from its values.
const valuesField = `,"values":`

// appendLine appends the line of a key: {"bucket":…,"key":…,"values":[…]} and a newline.
func (b *Backup) appendLine(line []byte, bucket, key string, versions []api.Value) []byte {
	line = append(line, `{"bucket":`...)
	line = api.AppendString(line, bucket)
	line = append(line, `,"key":`...)
	line = api.AppendKey(line, key)
	line = append(line, valuesField...)
	appendFields := api.AppendSavedVersion
	if _, hasHistory := b.Histories[bucket]; hasHistory {
		appendFields = appendDatedVersion
	}
	line = api.AppendVersionsWith(line, versions, appendFields)
	return append(line, "}\n"...)
}

// appendDatedVersion also saves when a version was written, because no entry of the history has the current state.
func appendDatedVersion(dst []byte, v api.Value) []byte {
	dst = v.Modified.UTC().AppendFormat(append(dst, `"modified":"`...), time.RFC3339Nano)
	return api.AppendSavedVersion(append(dst, `",`...), v)
}

// lineKeyPrefix returns the part of a line before its values, which identifies the bucket and key.
// It needs no JSON parser: quotes inside strings are escaped, so valuesField cannot occur in a key.
func lineKeyPrefix(line []byte) string {
	key, _, found := bytes.Cut(line, []byte(valuesField))
	if !found {
		key = bytes.TrimSuffix(line, []byte("}\n"))
	}
	return string(key)
}

// deletionLine returns the line of a delta that deletes a key. key is a result of lineKeyPrefix.
func deletionLine(key string) []byte { return []byte(key + "}\n") }

func isDeletion(line []byte) bool { return !bytes.Contains(line, []byte(valuesField)) }
